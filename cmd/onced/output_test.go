package main

import (
	"bufio"
	"context"
	"errors"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"os/signal"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced/cmd/onced/internal/cli"
)

// TestErrorIsLastLine reports a fatal error while a command runs, as the goroutine of a failed disk does. The command
// then continues to log, as it does until the process has ended.
func TestErrorIsLastLine(t *testing.T) {
	service := httptest.NewServer(http.NotFoundHandler())
	defer service.Close()
	upstream := service.URL
	file := writeFile(t, "gateway: {addr: '127.0.0.1:0', upstream: '"+upstream+"', account: 'header:X-Account', routes: [{match: POST /charge}]}")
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
			reader, writer, err := os.Pipe() // Its buffer holds the rest of the log.
			if err != nil {
				t.Fatal(err)
			}
			defer reader.Close()
			reader.SetReadDeadline(time.Now().Add(time.Minute))
			a := &cli.App{Ctx: ctx, Stdout: writer, Stderr: writer}
			go func() { run(a, tc.args); writer.Close() }()
			lines := bufio.NewScanner(reader)
			for !strings.Contains(lines.Text(), tc.started) {
				if !lines.Scan() {
					t.Fatalf("the log ended without %q (error: %v)", tc.started, lines.Err())
				}
			}
			gateway := regexp.MustCompile(`(?:gateway=|POST )(http://[\d.:]+)`).FindStringSubmatch(lines.Text())[1]

			a.Exit(errors.New("no space left on device"))

			sendWithoutKey(t, gateway)
			log.Print("a library logs")
			if code := a.Exit(cli.Refuse(errors.New("a consequence"))); code != exitFailed {
				t.Errorf("a second error changed the exit code to %d", code)
			}
			cancel()
			var rest string
			for lines.Scan() {
				rest += "\n" + lines.Text()
			}
			if !strings.HasSuffix(rest, "\nonced: no space left on device") || lines.Err() != nil {
				t.Errorf("the error is not the last line (error: %v):%s", lines.Err(), rest)
			}
		})
	}
}

// sendWithoutKey sends a request that the gateway refuses and logs.
func sendWithoutKey(t *testing.T, gateway string) {
	t.Helper()
	r, err := http.NewRequest(http.MethodPost, gateway+"/charge", strings.NewReader("{}"))
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("X-Account", "acme")
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusBadRequest {
		t.Errorf("a request without a key gets %s", response.Status)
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
