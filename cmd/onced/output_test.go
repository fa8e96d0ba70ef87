package main

import (
	"context"
	"errors"
	"io"
	"log"
	"net/http"
	"os"
	"os/signal"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/onced/onced/cmd/onced/internal/cli"
)

// TestErrorIsLastLine reports a fatal error while a command runs, as the goroutine of a failed disk does. The command
// then continues to log, as it does until the process has ended.
func TestErrorIsLastLine(t *testing.T) {
	upstream, _ := countingUpstream(t)
	file := writeFile(t, routes(upstream, "POST /charge"))
	for _, tc := range []struct {
		args    []string
		started string // a part of the line with the gateway's address
	}{
		{[]string{"serve", "--config", file, "--http-addr", "127.0.0.1:0", "--cluster-addr", "127.0.0.1:0", "--data-dir", t.TempDir()}, "msg=serving"},
		{[]string{"gateway", "--config", file, "--http-addr", "127.0.0.1:0", "--nodes", upstream, "--request-timeout", "100ms"}, "msg=serving"},
		{[]string{"dev", "--upstream", upstream, "--protect", "POST /charge"}, "curl -i"},
	} {
		t.Run(tc.args[0], func(t *testing.T) {
			restoreProcess(t)
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			reader, writer := io.Pipe()
			a := &cli.App{Ctx: ctx, Stdout: writer, Stderr: writer}
			p := &process{done: make(chan struct{}), more: make(chan struct{})}
			go func() { p.read(reader); close(p.done) }()
			go func() { run(a, tc.args); writer.Close() }()
			line := p.waitLine(t, tc.started)
			gateway := regexp.MustCompile(`(?:gateway=|POST )(http://[\d.:]+)`).FindStringSubmatch(line)[1]

			a.Exit(errors.New("no space left on device"))

			sendCharge(t, gateway, "acme", "", "{}").want(t, "request without a key", http.StatusBadRequest, "")
			log.Print("a library logs")
			if code := a.Exit(cli.Refuse(errors.New("a consequence"))); code != exitFailed {
				t.Errorf("a second error changed the exit code to %d", code)
			}
			cancel()
			<-p.done
			if p.lines[len(p.lines)-1] != "onced: no space left on device" {
				t.Errorf("the error is not the last line:\n%s", strings.Join(p.lines, "\n"))
			}
		})
	}
}

// restoreProcess undoes, at the end of the test, what a command changes in its process.
func restoreProcess(t *testing.T) {
	output := log.Writer()
	t.Cleanup(func() {
		log.SetOutput(output)
		signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) // Reset alone does not undo Ignore.
		signal.Reset(syscall.SIGPIPE, syscall.SIGHUP)
	})
}
