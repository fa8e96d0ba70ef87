//go:build e2e && linux

package gateway

import (
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/testenv"
)

// startStreams starts a service whose responses never end, except that /download ends when finish is closed.
func startStreams(t *testing.T, finish <-chan struct{}) string {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		rc := http.NewResponseController(w)
		switch r.URL.Path {
		case "/socket":
			conn, _, _ := rc.Hijack()
			defer conn.Close()
			io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
			io.Copy(io.Discard, conn)
		case "/download":
			rc.Flush()
			select {
			case <-finish:
				io.WriteString(w, "complete")
			case <-r.Context().Done():
			}
		default:
			w.Header().Set("Content-Type", "text/event-stream; charset=utf-8")
			for rc.Flush() == nil && r.URL.Path == "/unread" {
				io.WriteString(w, strings.Repeat("data: event\n\n", 10000))
			}
			<-r.Context().Done()
		}
	}))
	t.Cleanup(server.Close)
	return server.URL
}

// openResponse returns the body of a GET as soon as its headers have arrived.
func openResponse(t *testing.T, url string, header http.Header) io.Reader {
	t.Helper()
	request, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	request.Header = header
	response, err := rig.GatewayClient.Do(request)
	if err != nil || response.StatusCode > http.StatusOK {
		t.Fatalf("%s: got %v and the error %v", url, response, err)
	}
	t.Cleanup(func() { response.Body.Close() })
	return response.Body
}

// TestStopWithOpenStreams stops each command with a WebSocket, an idle event stream, and one that its client does not
// read. A download must outlast the streams.
func TestStopWithOpenStreams(t *testing.T) {
	testenv.Processes(t)
	t.Parallel()
	route := harness.Settings{"match": "POST /charge"}
	for command, start := range map[string]func(*testing.T, string) *harness.Node{
		"gateway": func(t *testing.T, service string) *harness.Node {
			c := rig.NewCluster(t, 1, nil)
			c.StartNodes()
			return c.StartGateway(service, route)
		},
		"serve": func(t *testing.T, service string) *harness.Node {
			c := rig.NewCluster(t, 1, func(n *harness.Node) {
				n.Gateway = rig.FreeAddr(t)
				n.Settings["gateway"] = rig.GatewaySettings(n.Gateway, service, route)
			})
			c.StartNodes()
			return c.Nodes[0]
		},
		"dev": startDev,
	} {
		t.Run(command, func(t *testing.T) {
			t.Parallel()
			finish := make(chan struct{})
			n := start(t, startStreams(t, finish))
			url := "http://" + n.Gateway
			openResponse(t, url+"/socket", http.Header{"Connection": {"Upgrade"}, "Upgrade": {"websocket"}})
			openResponse(t, url+"/unread", nil)
			events := openResponse(t, url+"/events", nil)
			download := openResponse(t, url+"/download", nil)
			if err := n.Signal(syscall.SIGTERM); err != nil {
				t.Fatal(err)
			}
			if _, err := io.ReadAll(events); err == nil {
				t.Error("the event stream looks complete")
			}
			close(finish)
			// onced dev waits only a second for any request.
			if body, err := io.ReadAll(download); string(body) != "complete" && command != "dev" {
				t.Errorf("the download has %q and the error %v", body, err)
			}
			rig.WantExit(t, &n.Process, 0, "")
		})
	}
}

func startDev(t *testing.T, service string) *harness.Node {
	n := new(harness.Node)
	n.Args = []string{rig.Binary, "dev", "--upstream", service, "--protect", "POST /charge"}
	n.Log = filepath.Join(t.TempDir(), "log")
	if err := n.Process.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { n.Kill() })
	rig.Eventually(t, func() error {
		match := regexp.MustCompile(`Send requests to http://(\S+) `).FindStringSubmatch(n.LogTail(20))
		if match == nil {
			return io.ErrUnexpectedEOF
		}
		n.Gateway = match[1]
		return nil
	})
	return n
}
