package reports

import "github.com/onced/onced"

// ResultOf returns the result of an observed request whose reserve has failed with err.
func ResultOf(err error) onced.ObservedResult {
	switch onced.CodeOf(err) {
	case onced.CodeRequestInProgress:
		return onced.ObservedRunning
	case onced.CodeOutcomeUnknown:
		return onced.ObservedUnknown
	case onced.CodeConflict, onced.CodeKeyExpired:
		return onced.ObservedRefused
	}
	return onced.ObservedUnrecorded
}
