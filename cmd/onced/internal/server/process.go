package server

import (
	"errors"
	"log/slog"
	"os"
)

// Process is what a server needs from the command that runs it.
type Process struct {
	Log             *slog.Logger
	Version, Commit string           // of the binary
	Hangups         <-chan os.Signal // from PrepareSignals; nil if nothing is reloaded
	Exit            func(error)      // ends the process immediately
}

// refusal is an error that kept a server from starting.
type refusal struct{ err error }

func (r refusal) Error() string { return r.err.Error() }
func (r refusal) Unwrap() error { return r.err }

// Refused reports whether err means that a server refused to start because of invalid settings or an unsafe state.
func Refused(err error) bool { return errors.As(err, new(refusal)) }
