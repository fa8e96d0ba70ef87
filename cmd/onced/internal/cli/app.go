// Package cli contains what the commands of onced share: their environment and exit codes, the connection to a
// cluster, and printing.
package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/alecthomas/kong"

	"github.com/onced/onced/internal/disk"
)

// The exit codes of all commands.
const (
	ExitDone     = 0
	ExitFailed   = 1
	ExitRefused  = 2
	ExitDegraded = 3 // from onced status and onced doctor
)

// ExitCode is the error of a command that has already printed its output.
type ExitCode int

func (c ExitCode) Error() string { return fmt.Sprintf("exit code %d", int(c)) }

// refusal is an error that kept a command from starting.
type refusal struct{ err error }

func (r refusal) Error() string { return r.err.Error() }
func (r refusal) Unwrap() error { return r.err }

// Refuse marks an error that kept a command from starting, so that it exits with ExitRefused.
func Refuse(err error) error { return refusal{err} }

// Refused reports whether err was marked by Refuse.
func Refused(err error) bool { return errors.As(err, new(refusal)) }

// App is the environment of a command.
type App struct {
	Ctx            context.Context
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	ending         ending // guards the output of goroutines that outlive the command
}

// OnCommandLine reports whether a flag was set on the command line.
func OnCommandLine(parsed *kong.Context, flag string) bool {
	return slices.ContainsFunc(parsed.Path, func(p *kong.Path) bool { return p.Flag != nil && p.Flag.Name == flag })
}

// Exit prints an error as the last output, and returns the exit code. It is safe for concurrent use.
func (a *App) Exit(err error) int {
	var code ExitCode
	switch err = disk.Explain(err); {
	case err == nil:
		return ExitDone
	case errors.As(err, &code):
		return int(code)
	case Refused(err):
		return a.ending.fail(a.Stderr, OneLine(err.Error()), ExitRefused)
	}
	return a.ending.fail(a.Stderr, err.Error(), ExitFailed)
}
