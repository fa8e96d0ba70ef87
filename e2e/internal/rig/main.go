//go:build e2e

package rig

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"testing"
	"time"

	"github.com/onced/onced/lab/faults"
	"github.com/onced/onced/lab/testenv"
)

// Timeout limits every wait in a test. It allows for a busy machine.
const Timeout = 60 * time.Second

// Binary is the path of the onced command.
var Binary string

// Main runs the tests of a suite with onced as it is released.
func Main(m *testing.M) { buildAndRun(m, testenv.Binary) }

// MainWithFaults runs the tests of a suite with a build of onced that has the faults of lab/faults, and panics at [PanicKey].
func MainWithFaults(m *testing.M) {
	buildAndRun(m, func(dir string) (string, error) { return buildWithFaults(dir) })
}

func buildAndRun(m *testing.M, build func(dir string) (string, error)) {
	// httptest.Server.Close closes the idle connections of the default transport, which can fail a request of another test.
	http.DefaultClient.Transport = http.DefaultTransport.(*http.Transport).Clone()
	// A script that runs the tests in the background makes them ignore SIGINT. Programs that the tests stop with that
	// signal would inherit this, but they do not inherit a handler.
	if signal.Ignored(os.Interrupt) {
		signal.Notify(make(chan os.Signal, 1), os.Interrupt)
	}
	os.Setenv("CGO_ENABLED", "0") // The programs that tests build share compiled packages with the binary.

	dir, err := os.MkdirTemp("", "onced-e2e-")
	switch other := os.Getenv("ONCED_E2E_BINARY"); {
	case err != nil:
	case other != "":
		Binary = other
	case os.Getenv("ONCED_E2E_RACE") != "":
		os.Setenv("CGO_ENABLED", "1")
		Binary, err = buildWithFaults(dir, "-race")
	default:
		Binary, err = build(dir)
	}
	if err != nil {
		os.RemoveAll(dir)
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	testenv.RunWithVerdict(m, func() { os.RemoveAll(dir) })
}

func buildWithFaults(dir string, flags ...string) (path string, err error) {
	overlay, err := plantPanic(dir)
	if err != nil {
		return "", err
	}
	path = filepath.Join(dir, "onced")
	return path, faults.Build(context.Background(), overlay, append(flags, "-o", path, faults.Command)...)
}
