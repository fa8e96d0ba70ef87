package server

import (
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
