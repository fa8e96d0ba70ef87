//go:build e2e

package cli

import (
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/lab/testenv"
)

// TestDev starts onced dev before the service, and runs the command that it prints.
func TestDev(t *testing.T) {
	testenv.Programs(t, "bash", "curl")
	temp, addr := t.TempDir(), rig.FreeAddr(t)
	_, port, _ := net.SplitHostPort(addr)
	p := rig.LaunchProcess(t, []string{"TMPDIR=" + temp}, "dev", "--upstream", "http://localhost:"+port, "--protect", "/charge", "--protect", "PUT /cards/{id}")
	command := p.WaitLine(t, "  curl -i ")
	p.WaitLine(t, "http://localhost:"+port+" does not accept connections yet")
	consoleURL := regexp.MustCompile(`http://\S+/ui/`).FindString(p.WaitLine(t, "The console at "))
	if status, body := rig.Request(t, "GET", consoleURL, "", ""); status != http.StatusOK {
		t.Errorf("%s: %d %s", consoleURL, status, body)
	}
	run := func() {
		t.Helper()
		if out, err := exec.Command("bash", "-c", command).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", command, err, out)
		}
	}
	run()
	p.WaitLine(t, "  test-1  refused   503  the service behind the gateway cannot be reached")

	var charges atomic.Int64
	service := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Idempotency-Key") == "broken" {
			w.WriteHeader(http.StatusInternalServerError)
			return
		}
		charges.Add(1)
		w.WriteHeader(http.StatusCreated)
	}))
	service.Listener.Close()
	var err error
	if service.Listener, err = net.Listen("tcp", addr); err != nil {
		t.Fatal(err)
	}
	service.Start()
	t.Cleanup(service.Close)
	run()
	run()
	if charges.Load() != 1 {
		t.Errorf("%d charges", charges.Load())
	}
	url := regexp.MustCompile(`http://127\.0\.0\.1:\d+`).FindString(command)
	for _, r := range []struct{ path, key, body string }{
		{"/charge", "test-1", "other"}, {"/charge", "", "{}"}, {"/charge", "broken", "{}"}, {"/charge", "broken", "{}"},
		{"/pay", "k", "{}"}, {"/pay", "k", "{}"},
	} {
		request, err := http.NewRequest(http.MethodPost, url+r.path, strings.NewReader(r.body))
		if err != nil {
			t.Fatal(err)
		}
		if r.key != "" {
			request.Header.Set("Idempotency-Key", r.key)
		}
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		io.Copy(io.Discard, response.Body)
		response.Body.Close()
	}
	http.DefaultClient.CloseIdleConnections()
	p.Signal(t, os.Interrupt.(syscall.Signal))
	if code := p.Exit(t); code != rig.ExitDone {
		t.Errorf("exit code %d", code)
	}
	got := regexp.MustCompile(`(?m)^\d\d:\d\d:\d\d  |  [\d.]+m?s$`).ReplaceAllString(p.Output(), "")
	if _, got, _ = strings.Cut(got, command+"\n\n"); got != `POST /charge  test-1  refused   503  the service behind the gateway cannot be reached
POST /charge  test-1  executed  201
POST /charge  test-1  replayed  201
POST /charge  test-1  refused   409  the key was first used for a different request (POST /charge), which may have taken effect
POST /charge  -       refused   400  the request has no Idempotency-Key header
POST /charge  broken  unknown   500  the service responded with status 500
POST /charge  broken  refused   409  the operation may have happened, so it does not run again
POST /pay  is not protected, because it matches no --protect
` {
		t.Errorf("the log is\n%s", got)
	}
	if left, _ := os.ReadDir(temp); len(left) > 0 {
		t.Errorf("left behind: %v", left)
	}
}
