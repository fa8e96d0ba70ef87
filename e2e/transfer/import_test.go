//go:build e2e && linux

package transfer

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/onced/onced"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/internal/terminal"
	"github.com/onced/onced/lab/testenv"
)

// sourcePassword is the password of Redis and PostgreSQL. No output may contain it.
const sourcePassword = "hunter2"

// importCommand is the arguments of onced import, without --nodes.
type importCommand struct {
	c    *rig.Cluster
	args []string
}

func importer(c *rig.Cluster, args ...string) importCommand {
	return importCommand{c, append(append([]string{"import"}, args...), "--state-file", filepath.Join(c.Dir, "state"))}
}

func (i importCommand) run(more ...string) rig.Output {
	t, start := i.c.T, time.Now()
	t.Helper()
	o := rig.Run(t, append(append(i.args, "--nodes", strings.Join(i.c.URLs(), ",")), more...)...)
	if t.Logf("import %s took %.1f s:\n%s", more, time.Since(start).Seconds(), o.Text); strings.Contains(o.Text, sourcePassword) {
		t.Error("the output contains the password")
	}
	return o
}

// kill starts the import and kills it during its second page, which never reaches the cluster.
func (i importCommand) kill() {
	ctx, kill := context.WithCancel(i.c.T.Context())
	defer kill()
	node := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: i.c.AwaitLeader().API})
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var state struct{ Position string }
		if data, _ := os.ReadFile(filepath.Join(i.c.Dir, "state")); json.Unmarshal(data, &state) == nil && state.Position != "" {
			kill()
			panic(http.ErrAbortHandler)
		}
		node.ServeHTTP(w, r)
	}))
	defer proxy.Close()
	if out, _ := exec.CommandContext(ctx, rig.Binary, append(i.args, "--nodes", proxy.URL)...).CombinedOutput(); ctx.Err() == nil {
		i.c.T.Fatalf("the import ended before its second page:\n%s", out)
	}
}

// exportKeys returns the name and the content of a new export.
func exportKeys(c *rig.Cluster) (string, []byte) {
	c.T.Helper()
	file := filepath.Join(c.T.TempDir(), "export.jsonl")
	rig.Run(c.T, "export", "--nodes", strings.Join(c.URLs(), ","), file).Want(c.T, 0)
	data, err := os.ReadFile(file)
	c.Must(err)
	return file, data
}

// startSourceRedis returns the URL of a new database, and a function that runs a command in it.
func startSourceRedis(t *testing.T) (url string, cli func(args ...string) string) {
	testenv.Programs(t, "redis-server", "redis-cli")
	port := rig.FreePort(t)
	rig.StartRedis(t, "127.0.0.1", port, "--requirepass", sourcePassword)
	cli = func(args ...string) string {
		return rig.RedisCLI("127.0.0.1", port, append([]string{"--no-auth-warning", "-a", sourcePassword, "-n", "2"}, args...)...)
	}
	rig.Eventually(t, func() error {
		if reply := cli("ping"); reply != "PONG" {
			return fmt.Errorf("the reply to PING is %s", reply)
		}
		return nil
	})
	return "redis://:" + sourcePassword + "@127.0.0.1:" + port + "/2", cli
}

// wantReplays sends count retries. Each must get the response {"charge":N} for its number.
func wantReplays(t *testing.T, count int, retry func(i int) rig.Reply) {
	t.Helper()
	r := harness.RunLoad(t.Context(), harness.LoadOptions{Callers: 64, Count: count}, func(ctx context.Context, _, i int) error {
		r := retry(i)
		for r.Status == http.StatusServiceUnavailable && harness.Sleep(ctx, 100*time.Millisecond) == nil {
			r = retry(i)
		}
		if r.Status != 201 || r.Body != fmt.Sprintf(`{"charge":%d}`, i) || r.Header.Get("Content-Type") != "application/json" {
			return fmt.Errorf("retry %d: %s", i, r)
		}
		return nil
	})
	if r.Failed() > 0 {
		t.Fatalf("%d of %d retries were not replayed, such as %v", r.Failed(), count, r.LastError)
	}
	t.Logf("all %s retries got their stored response", terminal.Thousands(count))
}

// TestImportRedis moves a service from Redis to the gateway, as docs/import.md describes it.
func TestImportRedis(t *testing.T) {
	t.Parallel()
	testImportRedis(t, rig.Short)
}

func testImportRedis(t *testing.T, form rig.Form) {
	const prefix = "idem:POST:/charge:"
	keys, n := form.Pick(2500, 1_000_000), terminal.Thousands
	source, cli := startSourceRedis(t)
	cli("eval", `for i = 0, ARGV[1] - 1 do
		redis.call('set', ARGV[2] .. 'order-' .. i, '{"status":201,"body":{"charge":' .. i .. '}}', 'ex', 7200)
	end`, "0", fmt.Sprint(keys), prefix)
	cli("mset", prefix+"finishes", "__in_flight__", prefix+"vanishes", "__in_flight__", prefix+"garbled", "?", "cache:1", "other")
	cli("hset", prefix+"hash", "a", "b")

	service, gateway := rig.NewUpstream(t), "127.0.0.1:"+rig.FreePort(t)
	settings := rig.GatewaySettings(gateway, service.URL, harness.Settings{"match": "POST /charge", "scope": "route"})
	c := rig.StartCluster(t, func(n *harness.Node) {
		if n.Name == "n1" {
			n.Settings["gateway"] = settings
		}
	})
	config := filepath.Join(c.Dir, "gateway.yaml")
	text, err := yaml.Marshal(harness.Settings{"node_id": "n1", "gateway": settings})
	c.Must(err)
	c.Must(os.WriteFile(config, text, 0o600))
	command := importer(c, "redis", source, "--for", "gateway", "--config", config, "--account", "acme")

	command.run("--dry-run").Want(t, 1, `tenant acme, scope "POST /charge", key "order-`, "WRONGTYPE", `garbled": the value is not JSON`,
		n(keys)+" with a result, 2 unknown, 0 expired, 2 failed")
	command.kill()
	command.run("--resume", "--retention", "1h").Want(t, 2, "cannot resume")
	command.run("--resume").Want(t, 1, n(keys+2)+" added, 0 updated, 0 already present, 0 expired, 2 failed")

	// The old service ends its last requests and stops.
	const result = `{"status":202,"body":"late"}`
	cli("mset", prefix+"finishes", result, prefix+"new", result, "idem:POST:/search:1", "?")
	cli("del", prefix+"vanishes", prefix+"hash")
	leader := c.AwaitLeader()
	leader.Kill()
	c.Must(leader.Start()) // The import begins during the election.
	command.run("--unreadable-as-unknown", "--skip-unprotected").Want(t, 0, "2 added, 1 updated", "0 failed", "Skipped 1 of")
	command.run("--match", "*search*", "--skip-unprotected").Want(t, 1, "protects any of the entries")
	ctx, cancel := context.WithTimeout(t.Context(), rig.Timeout)
	defer cancel()
	c.Must(c.WaitReady(ctx, leader))

	wantReplays(t, keys, func(i int) rig.Reply { return rig.Post(gateway, "/charge", fmt.Sprint("order-", i), "{}") })
	for key, want := range map[string]string{
		"finishes": "late", "new": "late", "vanishes": "outcome_unknown", "garbled": "outcome_unknown", "order-1": "idempotency_conflict",
	} {
		if r := rig.Post(gateway, "/charge", key, `{"other":1}`); r.Body != want && r.Code() != want {
			t.Errorf("%s: got %s, want %s", key, r, want)
		}
	}
	if rig.Post(gateway, "/charge", "unused", "{}"); service.Count("/charge") != 1 {
		t.Errorf("the service charged %d times, want only once for the unused key", service.Count("/charge"))
	}
	record, err := c.Get(t.Context(), onced.GetRequest{ID: onced.ID{Scope: "POST /charge", Key: "order-1"}})
	if kept := record.ExpiresAt.Sub(record.CreatedAt); err != nil || kept.Round(2*time.Hour) != 2*time.Hour {
		t.Errorf("a key with a TTL of two hours is kept for %s (%v)", kept, err)
	}
	c.Verify(nil)
}

// TestImportRedisPort copies the keys of a service that keeps its code. It then moves all kinds of keys to another cluster.
func TestImportRedisPort(t *testing.T) {
	t.Parallel()
	source, cli := startSourceRedis(t)
	cli("mset", "idem:done", "result", "idem:running", "__in_flight__", "idem:stuck", "__in_flight__", "idem:\xff", "\xfe", "idem:empty", "")
	cli("expire", "idem:done", "99999")
	port := rig.FreePort(t)
	c := rig.NewCluster(t, 1, func(n *harness.Node) { n.Settings["redis_addr"] = "127.0.0.1:" + port })
	c.StartNodes()
	importer(c, "redis", strings.Replace(source, "@", "x@", 1), "--for", "middleware", "--scope=").run().Want(t, 2, "WRONGPASS")
	command := importer(c, "redis", source, "--for", "redis-port", "--tenant", "default")
	command.run("--match", "typo:*").Want(t, 1, "no key matches typo:*")
	importer(c, "redis", source+"?db=3", "--for", "middleware", "--scope=").run().Want(t, 2, "put the database in the path")
	command.run("--dry-run").Want(t, 0)
	cli("set", "lock:1", "other")
	command.run().Want(t, 2, `--match: required, because the database has keys outside of idem:*, such as "lock:1"`)
	command.args = append(command.args, "--match", "idem:*")
	command.run().Want(t, 0, "5 added", "1 of the 6 keys did not match idem:*")
	cli("set", "idem:running", "late")
	command.run().Want(t, 0, "0 added, 1 updated, 4 already present")
	cli("set", "idem:done", "__in_flight__")
	command.run().Want(t, 1, "delete it there with DEL")
	for args, want := range map[string]string{
		"get idem:done": "result", "get idem:running": "late", "get idem:stuck": "__in_flight__", "get idem:\xff": "\xfe",
		"setnx idem:empty x": "0", "ttl idem:done": "99", "ttl idem:running": "-1",
	} {
		if got := rig.RedisCLI("127.0.0.1", port, strings.Fields("-n 2 "+args)...); !strings.HasPrefix(got, want) {
			t.Errorf("%q: got %q, want %q", args, got, want)
		}
	}
	rig.Run(t, "keys", "list", "--all-tenants", "--state", "unknown", "--nodes", c.URLs()[0]).Want(t, 0, "idem:stuck")

	w := c.Write("own")
	w.Wait(64) // enough for several pages
	w.Stop()
	_, err := c.Reserve(t.Context(), rig.Reservation("running", "owner"))
	c.Must(err)
	tombstone := admin.Item{ID: onced.ID{Tenant: "acme", Key: "old"}, State: onced.StateExpired, ExpiresAt: onced.InstantOf(time.Now()), Tombstone: time.Hour}
	_, err = c.Client(c.URLs(), 0).Import(t.Context(), admin.ImportRequest{Items: []admin.Item{tombstone}})
	c.Must(err)
	file, exported := exportKeys(c)
	total := terminal.Thousands(len(w.Acknowledged()) + 7)
	importer(c, "jsonl", file).run().Want(t, 0, total+" already present")
	other := rig.NewCluster(t, 1, nil)
	other.StartNodes()
	importer(other, "jsonl", file).kill()
	importer(other, "jsonl", file).run("--resume").Want(t, 0, total+" added")
	if _, again := exportKeys(other); !bytes.Equal(again, exported) {
		t.Error("the exports of the two clusters differ")
	}
	for _, want := range w.Acknowledged() {
		if r, err := other.Reserve(t.Context(), rig.Reservation(want.Key, "")); err != nil || !r.Record.Response.Equal(want.Response) {
			t.Errorf("%s has lost its response: %v", want.Key, err)
		}
	}
}
