//go:build e2e && linux

package transfer

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
)

// TestRedisMarkers imports and sets markers of each form, and settles them.
func TestRedisMarkers(t *testing.T) {
	t.Parallel()
	const powertools = `{"status": "INPROGRESS", "expiration": 4000000000}`
	source, cli := startSourceRedis(t)
	cli("mset", "idem:library", powertools, "idem:prefix", "pending:1", "idem:result", `{"status":"pending"}`)
	port := rig.FreePort(t)
	c := rig.NewCluster(t, 1, func(n *harness.Node) {
		n.Settings["redis_addr"] = "127.0.0.1:" + port
		n.Settings["redis_in_flight"] = []harness.Settings{
			{"prefix": "pending:", "lease": "100ms"}, {"field": "status", "value": "INPROGRESS", "lease": "100ms"},
		}
	})
	c.StartNodes()
	settings := filepath.Join(t.TempDir(), "onced.yaml")
	c.Must(os.WriteFile(settings, []byte("node_id: n1\nredis_in_flight: {prefix: 'pending:', lease: 30s}\n"), 0o600))
	importer(c, "redis", source, "--for", "redis-port", "--tenant", "default", "--config", settings).run().Want(t, 0, "3 added", "2 had no result")
	redis := func(args ...string) string {
		return rig.RedisCLI("127.0.0.1", port, append([]string{"-n", "2"}, args...)...)
	}
	redis("set", "set:field", powertools)
	redis("set", "set:prefix", "pending:2")
	rig.Eventually(t, func() error {
		list := rig.Run(t, "keys", "list", "--all-tenants", "--state", "unknown", "--nodes", c.URLs()[0])
		if strings.Count(list.Text, "onced:redis:2") != 4 {
			return errors.New(list.Text)
		}
		return nil
	})

	settle := func(key, value string) rig.Output {
		return rig.Run(t, "keys", "resolve", key, "--scope", "onced:redis:2", "--outcome", "completed", "--value", value,
			"--reason", "charged", "--yes", "--nodes", c.URLs()[0])
	}
	settle("set:prefix", "pending:3").Want(t, 1, "in progress")
	settle("set:prefix", "charged").Want(t, 0, "1 settled")
	for _, key := range []string{"idem:library", "set:field"} {
		const result = `{"status":"COMPLETED","data":"{\"id\":1}"}`
		settle(key, `{"id":1}`).Want(t, 1, `Powertools could run the operation again; expected {"status":"COMPLETED","data":...}`)
		if settle(key, result).Want(t, 0, "1 settled"); redis("get", key) != result {
			t.Errorf("%s does not have the result", key)
		}
	}

	redis("rpush", "queue", "job")
	if text := rig.Run(t, "doctor", "--nodes", c.URLs()[0]).Text; !strings.Contains(text, "n1 refused RPUSH of the tenant default 1 time") {
		t.Errorf("onced doctor prints\n%s", text)
	}
}
