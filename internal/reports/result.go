package reports

import "github.com/onced/onced"

// ResultOf returns the result of an observed request whose reserve has failed with err.
func ResultOf(err error) ObservedResult {
	switch onced.CodeOf(err) {
	case onced.CodeRequestInProgress:
		return ObservedRunning
	case onced.CodeOutcomeUnknown:
		return ObservedUnknown
	case onced.CodeConflict, onced.CodeKeyExpired:
		return ObservedRefused
	}
	return ObservedUnrecorded
}
