package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced/lab/nodes"
	"github.com/onced/onced/lab/testenv"
)

// timeout limits the waits in a test. It allows for a busy machine.
const timeout = 50 * time.Second

// The exit codes that the documentation promises.
const (
	exitDone     = 0
	exitFailed   = 1
	exitRefused  = 2
	exitDegraded = 3
)

// binary is the path of the command. It is empty with -short.
var binary string

func TestMain(m *testing.M) {
	flag.Parse()
	// httptest.Server.Close closes the idle connections of the default transport, which can fail a request of another test.
	http.DefaultClient.Transport = http.DefaultTransport.(*http.Transport).Clone()
	// The second process of TestRootCertificates does not use the binary either.
	if testing.Short() || os.Getenv("SSL_CERT_FILE") == os.DevNull {
		os.Exit(m.Run())
	}
	// A script that runs the tests in the background makes them ignore SIGINT. Programs that the tests stop with that
	// signal would inherit this, but they do not inherit a handler.
	if signal.Ignored(os.Interrupt) {
		signal.Notify(make(chan os.Signal, 1), os.Interrupt)
	}
	os.Setenv("CGO_ENABLED", "0") // The examples in Go share compiled packages with the binary.
	dir, err := os.MkdirTemp("", "onced-test-")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	code := 1
	if binary, err = testenv.Binary(dir); err != nil {
		fmt.Fprintln(os.Stderr, err)
	} else {
		code = m.Run()
	}
	os.RemoveAll(dir)
	os.Exit(code)
}

// invoke runs onced and returns its output and exit code.
func invoke(t *testing.T, env []string, args ...string) (stdout, stderr string, code int) {
	t.Helper()
	testenv.Processes(t)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, binary, args...)
	cmd.Dir = t.TempDir()
	cmd.Env = append(plainEnv(), env...)
	var out, errOut bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errOut
	var exit *exec.ExitError
	if err := cmd.Run(); err != nil && !errors.As(err, &exit) {
		t.Fatal(err)
	}
	return out.String(), errOut.String(), cmd.ProcessState.ExitCode()
}

func plainEnv() []string {
	var env []string
	for _, entry := range os.Environ() {
		if !strings.HasPrefix(entry, "ONCED_") {
			env = append(env, entry)
		}
	}
	return env
}

func writeFile(t *testing.T, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "onced.yaml")
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// process is a running onced serve or onced gateway.
type process struct {
	cmd     *exec.Cmd
	api     string // base URLs from the log
	gateway string
	done    chan struct{} // closed when the process has ended

	mu    sync.Mutex
	lines []string
	more  chan struct{} // closed and replaced after each line
}

// startNode starts a node on free ports and waits until it is ready.
func startNode(t *testing.T, env []string, args ...string) *process {
	t.Helper()
	r := launchNode(t, env, args...)
	waitReady(t, r.api)
	return r
}

// launchNode is like startNode, but does not wait until the node is ready.
func launchNode(t *testing.T, env []string, args ...string) *process {
	t.Helper()
	args = append([]string{"serve", "--data-dir", t.TempDir(), "--node-id", "n1"}, args...)
	return startProcess(t, append([]string{"ONCED_HTTP_ADDR=127.0.0.1:0", "ONCED_CLUSTER_ADDR=" + freeAddr(t)}, env...), args...)
}

// startProcess starts onced and waits until it has logged its addresses.
func startProcess(t *testing.T, env []string, args ...string) *process {
	t.Helper()
	r := launchProcess(t, env, args...)
	r.waitServing(t)
	return r
}

// launchProcess starts onced.
func launchProcess(t *testing.T, env []string, args ...string) *process {
	t.Helper()
	testenv.Processes(t)
	r := &process{done: make(chan struct{}), more: make(chan struct{})}
	r.cmd = exec.Command(binary, args...)
	r.cmd.Env = append(plainEnv(), env...)
	stderr, err := r.cmd.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	r.cmd.Stdout = r.cmd.Stderr
	if err := r.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	go func() {
		r.read(stderr)
		r.cmd.Wait()
		close(r.done)
	}()
	t.Cleanup(func() { r.cmd.Process.Kill(); <-r.done })
	return r
}

// waitServing waits for the log line with the addresses.
func (r *process) waitServing(t *testing.T) {
	t.Helper()
	line := r.waitLine(t, "msg=serving", `"msg":"serving"`)
	r.api, r.gateway = attribute(line, "api")+attribute(line, "health"), attribute(line, "gateway")
}

func (r *process) read(stderr io.Reader) {
	for lines := bufio.NewScanner(stderr); lines.Scan(); {
		r.mu.Lock()
		r.lines = append(r.lines, lines.Text())
		close(r.more)
		r.more = make(chan struct{})
		r.mu.Unlock()
	}
}

// waitLine returns the first line of the log that contains one of the texts.
func (r *process) waitLine(t *testing.T, texts ...string) string {
	t.Helper()
	late := time.After(timeout)
	for {
		r.mu.Lock()
		lines, more := r.lines, r.more
		r.mu.Unlock()
		for _, line := range lines {
			for _, text := range texts {
				if strings.Contains(line, text) {
					return line
				}
			}
		}
		select {
		case <-more:
		case <-r.done:
			if len(r.lines) == len(lines) { // Otherwise, the last lines arrived during the search.
				t.Fatalf("the process ended without logging %q:\n%s", texts, strings.Join(lines, "\n"))
			}
		case <-late:
			t.Fatalf("timed out waiting for %q in the log:\n%s", texts, strings.Join(lines, "\n"))
		}
	}
}

// exit waits until the process ends and returns its exit code, or -1 after a signal.
func (r *process) exit(t *testing.T) int {
	t.Helper()
	select {
	case <-r.done:
	case <-time.After(timeout):
		t.Fatal("the process does not end")
	}
	return r.cmd.ProcessState.ExitCode()
}

func (r *process) signal(t *testing.T, s syscall.Signal) {
	t.Helper()
	if err := r.cmd.Process.Signal(s); err != nil {
		t.Fatal(err)
	}
}

// attribute returns a value from a log line in the text or JSON format.
func attribute(line, name string) string {
	for _, form := range []string{" " + name + "=", `"` + name + `":"`} {
		if _, rest, ok := strings.Cut(line, form); ok {
			return rest[:strings.IndexAny(rest+" ", ` ",`)]
		}
	}
	return ""
}

func waitReady(t *testing.T, api string) {
	t.Helper()
	for end := time.Now().Add(timeout); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		if response, err := http.Get(api + "/readyz"); err == nil {
			response.Body.Close()
			if response.StatusCode == http.StatusOK {
				return
			}
		}
	}
	t.Fatal("the node does not become ready")
}

// freeAddr returns an address for a process. Like the functions that start one, it skips the test with -short.
func freeAddr(t *testing.T) string {
	t.Helper()
	testenv.Processes(t)
	addr, err := nodes.FreeAddr()
	if err != nil {
		t.Fatal(err)
	}
	return addr
}
