package cli

import (
	"io"
	"log/slog"
	"sync"
)

// ending keeps the error of a command as its last output. Goroutines continue to log between that error and the end of
// the process, but operators and scripts look for the reason in the last line. The zero value is ready to use.
type ending struct {
	mu   sync.RWMutex // read-locked during the writes of guarded writers
	code int          // the exit code; 0 until the error is printed
}

// Guard returns a writer that writes to w until the error is printed, and discards everything afterwards.
func (a *App) Guard(w io.Writer) io.Writer { return guardedWriter{&a.ending, w} }

// fail waits for the writes in progress, prints the message, and returns the exit code. Later calls print nothing and
// return the first code.
func (e *ending) fail(w io.Writer, message string, code int) int {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.code == ExitDone {
		e.code = code
		io.WriteString(w, "onced: "+message+"\n")
	}
	return e.code
}

type guardedWriter struct {
	ending *ending
	w      io.Writer
}

// Write implements io.Writer.
func (g guardedWriter) Write(p []byte) (int, error) {
	g.ending.mu.RLock()
	defer g.ending.mu.RUnlock()
	if g.ending.code != ExitDone {
		return len(p), nil
	}
	return g.w.Write(p)
}

// NewLogger returns a logger that writes to standard error until the command prints its error.
func (a *App) NewLogger(level, format string) *slog.Logger {
	w := a.Guard(a.Stderr)
	var options slog.HandlerOptions
	var l slog.Level
	if l.UnmarshalText([]byte(level)) == nil {
		options.Level = l
	}
	if format == "json" {
		return slog.New(slog.NewJSONHandler(w, &options))
	}
	return slog.New(slog.NewTextHandler(w, &options))
}
