//go:build e2e

package surface

import (
	"context"
	"io"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/lab/nodes"
)

// patience limits a wait. It allows for a busy machine.
const patience = time.Minute

// A server is a running node or a running standalone gateway.
type server struct {
	url   string // of the API, or of a gateway's health and metrics
	redis string // "" if the build has no Redis port
}

// startNode starts a cluster of one node, with those additional settings that the build has.
func (b *build) startNode(t *testing.T, additional map[string]any) server {
	settings := map[string]any{"node_id": "n1", "data_dir": t.TempDir(), "cluster_addr": freeAddr(t), "no_auth": true, "redis_addr": freeAddr(t)}
	for name, value := range additional {
		settings[name] = value
	}
	return b.start(t, "serve", settings)
}

// start runs onced serve or onced gateway until the test ends, and waits until it is ready.
func (b *build) start(t *testing.T, command string, settings map[string]any) server {
	offered := listSettings(t, b)
	for name := range settings {
		if !slices.ContainsFunc(offered, hasPrefix("onced "+command+": "+name)) {
			delete(settings, name)
		}
	}
	dir, addr := t.TempDir(), freeAddr(t)
	config := filepath.Join(dir, "onced.yaml")
	writeYAML(t, config, settings)
	p := &nodes.Process{Args: []string{b.binary, command, "--config", config, "--http-addr", addr}, Log: filepath.Join(dir, "log")}
	must(t, p.Start())
	t.Cleanup(p.Kill)
	s := server{url: "http://" + addr}
	s.redis, _ = settings["redis_addr"].(string)
	ready := eventually(func() bool {
		status, _, _ := send(t.Context(), "GET", s.url+"/readyz", "")
		return status == http.StatusOK || !p.Running()
	})
	if !ready || !p.Running() {
		t.Fatalf("onced %s does not respond to GET /readyz with 200:\n%s", command, p.LogTail(20))
	}
	return s
}

// startGateway starts a standalone gateway for a node, and returns it with the URL of its routes.
func (b *build) startGateway(t *testing.T, node server, block map[string]any, byTenant bool) (_ server, routes string) {
	addr := freeAddr(t)
	settings := map[string]any{"nodes": node.url, "gateway_addr": addr, "gateway": block, "metrics_by_tenant": byTenant}
	return b.start(t, "gateway", settings), "http://" + addr
}

func freeAddr(t *testing.T) string { return get(t, nodes.FreeAddr) }

// eventually reports whether the condition becomes true within the patience.
func eventually(condition func() bool) bool {
	for deadline := time.Now().Add(patience); !condition(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			return false
		}
	}
	return true
}

// send returns the status and the body of a response. It does not read a stream of events. headers contains names and
// values in turn.
func send(ctx context.Context, method, url, body string, headers ...string) (int, string, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		return 0, "", err
	}
	request.Header.Set("Content-Type", "application/json")
	for pair := range slices.Chunk(headers, 2) {
		request.Header.Set(pair[0], pair[1])
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return 0, "", err
	}
	defer response.Body.Close()
	if strings.HasPrefix(response.Header.Get("Content-Type"), "text/event-stream") {
		return response.StatusCode, "", nil
	}
	content, err := io.ReadAll(response.Body)
	return response.StatusCode, string(content), err
}

// call is like send, but fails the test if there is no response.
func call(t *testing.T, method, url, body string, headers ...string) (int, string) {
	t.Helper()
	status, content, err := send(t.Context(), method, url, body, headers...)
	must(t, err)
	return status, content
}
