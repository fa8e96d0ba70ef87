//go:build e2e

package keys

import (
	"bufio"
	"encoding/json"
	"net/http"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/lab/certtest"
)

// TestEventStream checks what a node reports about itself, and that an open stream does not delay its shutdown.
func TestEventStream(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	cert, key := filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem")
	expiry := time.Now().Add(time.Hour).Truncate(time.Second)
	certtest.New(t).Issue(t, cert, key, "gateway", expiry)
	config := rig.WriteFile(t, "gateway:\n  upstream: http://127.0.0.1:1\n  account: single\n  addr: 127.0.0.1:0\n  tls_cert: "+cert+"\n  tls_key: "+key+"\n  routes: [{match: POST /charge}]\n")
	node := rig.StartNode(t, nil, "--config", config, "--drain-timeout", "1m")
	var reserved struct{ Token uint64 }
	rig.CallAPI(t, node.API, "k", "reserve", `{"fingerprint":"f"}`, &reserved)
	rig.CallAPI(t, node.API, "k", "complete", `{"token":1,"response":{"status":200}}`, new(any))
	rig.CallAPI(t, node.API, "k", "reserve", `{"fingerprint":"f"}`, new(any))

	response, err := http.Get(node.API + "/v1/events")
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	events := bufio.NewScanner(response.Body)
	next := func(event string, v any) {
		t.Helper()
		for events.Scan() && events.Text() != "event: "+event {
		}
		events.Scan()
		if err := json.Unmarshal([]byte(strings.TrimPrefix(events.Text(), "data: ")), v); err != nil {
			t.Fatalf("%s: %v", event, err)
		}
	}
	var status admin.ClusterStatus
	next("cluster", &status)
	if status.Health != admin.Healthy || len(status.Members) != 1 {
		t.Fatalf("got %+v", status)
	}
	m := status.Members[0]
	version, _, _ := rig.Invoke(t, nil, "version")
	if m.API != node.API || m.Version == "" || !strings.HasPrefix(version, "onced "+m.Version+"\n") || m.StartedAt == 0 || m.DiskFreeBytes == 0 {
		t.Errorf("got %+v, want the API %s and the version %s", m, node.API, version)
	}
	if len(m.Certificates) != 1 || m.Certificates[0].Name != "gateway.tls_cert" || m.Certificates[0].ExpiresAt != onced.InstantOf(expiry) {
		t.Errorf("got the certificates %+v", m.Certificates)
	}
	if got := m.Traffic; got.Executed != 1 || got.Replayed != 1 || got.WriteLatency[len(got.WriteLatency)-1].Count != 1 {
		t.Errorf("got the traffic %+v", got)
	}
	var list struct{ Notices []admin.Notice }
	next("notices", &list)
	var texts strings.Builder
	for _, notice := range list.Notices {
		texts.WriteString(notice.Node + " " + notice.Level + " " + notice.Text + "\n")
	}
	if !strings.Contains(texts.String(), "n1 info n1 is the leader now\n") || !strings.Contains(texts.String(), "n1 warn gateway: account is single: ") {
		t.Errorf("got the notices\n%s", &texts)
	}

	node.Signal(t, syscall.SIGTERM) // The process would wait for a minute, which is longer than exit waits.
	if code := node.Exit(t); code != rig.ExitDone {
		t.Errorf("exit code %d", code)
	}
}
