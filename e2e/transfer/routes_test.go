//go:build e2e

package transfer

import (
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/testenv"
)

// TestImportUsesAnnouncedSettings imports a key into a node that has got a cluster secret after its first key. Its gateway
// keeps using none, so the tenants must not be derived from that secret.
func TestImportUsesAnnouncedSettings(t *testing.T) {
	t.Parallel()
	testenv.Programs(t, "redis-server", "redis-cli")
	source, dir := rig.FreeAddr(t), t.TempDir()
	host, port, _ := strings.Cut(source, ":")
	redis := &harness.Process{Log: filepath.Join(t.TempDir(), "log"), Args: []string{"redis-server", "--bind", host, "--port", port, "--save", "", "--dir", t.TempDir()}}
	if err := redis.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(redis.Kill)
	upstream, charges := rig.CountingUpstream(t)
	charge := func(gateway, key string) {
		t.Helper()
		request, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, gateway+"/charge", nil)
		request.Header = http.Header{"Authorization": {"Bearer sk_1"}, "Idempotency-Key": {key}}
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		if response.Body.Close(); response.StatusCode != http.StatusCreated || charges.Load() != 1 {
			t.Fatalf("%s: got the status %d and %d charges, want 201 and 1", key, response.StatusCode, charges.Load())
		}
	}
	settings := strings.Replace(rig.RouteConfig(upstream, "POST /charge"), "header:X-Account", "authorization", 1)
	node := rig.StartNode(t, nil, "--config", rig.WriteFile(t, settings), "--data-dir", dir)
	rig.WaitForRoute(t, node.API, "")
	charge(node.Gateway, "first")
	node.Signal(t, syscall.SIGTERM)
	node.Exit(t)
	secret := rig.WriteFile(t, "2438faa6b6a3e7e5bdc30218a2b00803d4f5c1a64ef925c7492725b7132c230d")
	settings = "cluster_secret_file: " + secret + "\n" + settings
	node = rig.StartNode(t, nil, "--config", rig.WriteFile(t, settings), "--data-dir", dir)
	node.WaitLine(t, "not using the cluster's secret")

	for end := time.Now().Add(rig.Timeout); ; time.Sleep(20 * time.Millisecond) {
		out, _ := exec.Command("redis-cli", "-h", host, "-p", port, "set", "idem:POST:/charge:old", `{"status":201,"body":"done"}`).CombinedOutput()
		if string(out) == "OK\n" {
			break
		} else if time.Now().After(end) {
			t.Fatalf("Redis does not start: %s", out)
		}
	}
	account := []string{"ONCED_ACCOUNT=Bearer sk_1"}
	command := "import redis redis://" + source + " --nodes " + node.API + " --for gateway --config "
	rig.WantOutput(t, account, command+rig.WriteFile(t, settings+"      scope: route\n"), rig.ExitRefused, "would not find", "changes scope (")
	rig.WantOutput(t, account, command+rig.WriteFile(t, "gateway_secret_file: "+secret+"\n"+settings), rig.ExitRefused, "the secret (there was none)")
	rig.WantOutput(t, account, command+rig.WriteFile(t, settings), rig.ExitDone, "1 added")
	charge(node.Gateway, "old")
}
