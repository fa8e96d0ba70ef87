//go:build e2e

package cli

import (
	"bufio"
	"encoding/json"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced/e2e/internal/rig"
)

// TestPrecedence sets values on the command line, in the environment, and in the file.
func TestPrecedence(t *testing.T) {
	t.Parallel()
	file := rig.WriteFile(t, "node_id: of-file\nlog_format: json\nlog_level: warn\nhttp_addr: 127.0.0.1:1\n")
	r := rig.StartNode(t, []string{"ONCED_LOG_LEVEL=info"}, "--config", file, "--node-id", "of-flag")
	var line struct{ Msg, Node, API string }
	for _, text := range r.Lines() {
		if err := json.Unmarshal([]byte(text), &line); err != nil {
			t.Fatalf("the log_format in the file has no effect: %s", text)
		}
		if line.Msg == "serving" {
			break
		}
	}
	if line.Node != "of-flag" {
		t.Errorf("node_id is %s, want the value of the flag", line.Node)
	}
	if line.Msg != "serving" || line.API == "http://127.0.0.1:1" {
		t.Errorf("the environment does not override the file: %+v", line)
	}
}

func TestGatewayOfNode(t *testing.T) {
	t.Parallel()
	u := rig.NewHeldService(t)
	close(u.Release)
	r := rig.StartNode(t, nil, "--config", rig.WriteFile(t, rig.RouteConfig(u.URL, "POST /charge")))
	for i, replayed := range []string{"false", "true"} {
		status, body, header := rig.PostWithKey(t, r.Gateway+"/charge", "k-1")
		if status != 201 || body != "charged" || header.Get("Idempotency-Replayed") != replayed {
			t.Errorf("request %d: %d %q, replayed %q", i, status, body, header.Get("Idempotency-Replayed"))
		}
	}
	if u.Hits.Load() != 1 {
		t.Errorf("the upstream got %d requests, want 1", u.Hits.Load())
	}
}

// TestGracefulShutdown sends SIGTERM during an operation. The node is not ready anymore, and the client gets its
// response.
func TestGracefulShutdown(t *testing.T) {
	t.Parallel()
	u := rig.NewHeldService(t)
	r := rig.StartNode(t, nil, "--config", rig.WriteFile(t, rig.RouteConfig(u.URL, "POST /charge")))
	responses := make(chan int, 1)
	go func() {
		status, _, _ := rig.PostWithKey(t, r.Gateway+"/charge", "k-1")
		responses <- status
	}()
	<-u.Arrived
	r.Signal(t, syscall.SIGTERM)
	r.WaitLine(t, "msg=stopping")
	for end := time.Now().Add(rig.Timeout); ; time.Sleep(5 * time.Millisecond) {
		response, err := http.Get(r.API + "/readyz")
		if err != nil {
			break
		}
		response.Body.Close()
		if response.StatusCode != http.StatusOK {
			break
		}
		if time.Now().After(end) {
			t.Fatal("the node is still ready")
		}
	}
	close(u.Release)
	if status := <-responses; status != http.StatusCreated {
		t.Errorf("the client got status %d", status)
	}
	if code := r.Exit(t); code != rig.ExitDone {
		t.Errorf("exit code %d:\n%s", code, r.Output())
	}
}

// TestSecondSignal checks that a second SIGTERM ends the process immediately.
func TestSecondSignal(t *testing.T) {
	t.Parallel()
	u := rig.NewHeldService(t)
	defer close(u.Release)
	r := rig.StartNode(t, nil, "--config", rig.WriteFile(t, rig.RouteConfig(u.URL, "POST /charge")))
	go func() {
		request, _ := http.NewRequest(http.MethodPost, r.Gateway+"/charge", strings.NewReader("{}"))
		request.Header.Set("Idempotency-Key", "k-1")
		request.Header.Set("X-Account", "acme")
		if response, err := http.DefaultClient.Do(request); err == nil {
			response.Body.Close()
		}
	}()
	<-u.Arrived
	r.Signal(t, syscall.SIGTERM)
	r.WaitLine(t, "msg=stopping")
	r.Signal(t, syscall.SIGTERM)
	if code := r.Exit(t); code != -1 {
		t.Errorf("exit code %d, want the process to be killed by the signal", code)
	}
}

// TestHangupDuringStart sends SIGHUP while the node reads its tokens file, which is a pipe. The node reloads the file
// after it has started.
func TestHangupDuringStart(t *testing.T) {
	t.Parallel()
	tokens := filepath.Join(t.TempDir(), "tokens")
	if err := syscall.Mkfifo(tokens, 0o600); err != nil {
		t.Fatal(err)
	}
	serveFile := func(before func()) {
		t.Helper()
		pipe, err := os.OpenFile(tokens, os.O_WRONLY, 0) // waits until the node opens the file
		if err != nil {
			t.Fatal(err)
		}
		before()
		pipe.Close()
	}
	r := rig.LaunchProcess(t, []string{"ONCED_HTTP_ADDR=127.0.0.1:0", "ONCED_CLUSTER_ADDR=" + rig.FreeAddr(t)},
		"serve", "--data-dir", t.TempDir(), "--node-id", "n1", "--tokens-file", tokens)
	serveFile(func() { r.Signal(t, syscall.SIGHUP) })
	r.WaitServing(t)
	serveFile(func() {})
	r.WaitLine(t, "reloaded the tokens")
}

// TestClosedLog checks that a process whose standard error was closed keeps running and shuts down gracefully.
func TestClosedLog(t *testing.T) {
	t.Parallel()
	u := rig.NewHeldService(t)
	for name, args := range map[string][]string{
		"node":    {"serve", "--data-dir", t.TempDir(), "--node-id", "n1", "--no-auth", "--cluster-addr", rig.FreeAddr(t)},
		"gateway": {"gateway", "--config", rig.WriteFile(t, rig.RouteConfig(u.URL, "POST /charge"))},
	} {
		t.Run(name, func(t *testing.T) {
			out, in, err := os.Pipe()
			if err != nil {
				t.Fatal(err)
			}
			cmd := exec.Command(rig.Binary, append(args, "--http-addr", "127.0.0.1:0")...)
			cmd.Env, cmd.Stderr = rig.PlainEnv(), in
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			in.Close()
			t.Cleanup(func() { cmd.Process.Kill() })
			for lines := bufio.NewScanner(out); lines.Scan() && !strings.Contains(lines.Text(), "msg=serving"); {
			}
			out.Close()
			if err := cmd.Process.Signal(syscall.SIGTERM); err != nil { // The process logs this.
				t.Fatal(err)
			}
			if err := cmd.Wait(); err != nil {
				t.Errorf("got %v, want a graceful shutdown", err)
			}
		})
	}
}

// TestReload loads an invalid file, one that lacks a live route, new routes, and a setting that needs a restart.
func TestReload(t *testing.T) {
	t.Parallel()
	u := rig.NewHeldService(t)
	close(u.Release)
	file := rig.WriteFile(t, rig.RouteConfig(u.URL, "POST /charge"))
	r := rig.StartNode(t, nil, "--config", file)
	change := func(content string) {
		t.Helper()
		if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		r.Signal(t, syscall.SIGHUP)
	}
	rig.PostWithKey(t, r.Gateway+"/refund", "k-1")
	if _, _, header := rig.PostWithKey(t, r.Gateway+"/refund", "k-1"); header.Get("Idempotency-Replayed") != "" {
		t.Fatal("/refund is protected before the reload")
	}
	change(strings.ReplaceAll(rig.RouteConfig(u.URL, "POST /refund"), "match", "mtach"))
	r.WaitLine(t, "reload failed: keeping the old settings")
	rig.PostWithKey(t, r.Gateway+"/charge", "k-2")
	if _, _, header := rig.PostWithKey(t, r.Gateway+"/charge", "k-2"); header.Get("Idempotency-Replayed") != "true" {
		t.Error("the invalid file has removed the old routes")
	}
	change(rig.RouteConfig(u.URL, "POST /refund"))
	r.WaitLine(t, "the reload removes the route")
	change("request_timeout: 5s\n" + rig.RouteConfig(u.URL, "POST /refund") + "    - match: POST /charge\n")
	r.WaitLine(t, "restart to apply changed settings")
	r.WaitLine(t, "reloaded the routes")
	rig.PostWithKey(t, r.Gateway+"/refund", "k-3")
	if _, _, header := rig.PostWithKey(t, r.Gateway+"/refund", "k-3"); header.Get("Idempotency-Replayed") != "true" {
		t.Error("/refund is not protected after the reload")
	}
}
