//go:build !linux

package server

// SetTimerSlack does nothing, because only Linux has timer slack.
func SetTimerSlack() error { return nil }
