//go:build e2e && linux

package redis

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/testenv"
)

// TestRedisLibraries runs libraries that were written for Redis, with onced instead. The leader is killed twice.
// Then another node becomes the leader while they still use the old one.
func TestRedisLibraries(t *testing.T) {
	t.Parallel()
	c := startRedisCluster(t)
	apps := startRedisApps(t, c.env, "powertools-python", "powertools-typescript", "node-idempotency", "redis-semaphore",
		"laravel once", "laravel-lock", "ioredis once", "redis-py once")
	faults := []func(){c.killLeader, c.killLeader, func() { c.freezeLeader(func() {}) }}
	for i, counts := range placeOrders(t, apps, faults...) {
		if counts.twice > 0 {
			t.Errorf("%s charged %d orders twice", apps[i], counts.twice)
		}
		// When a connection breaks, each customer can lose the command that is in flight, and one that waits.
		if limit := 2 * len(faults) * redisCustomers; counts.stuck > limit {
			t.Errorf("%s left %d orders stuck, want at most %d", apps[i], counts.stuck, limit)
		}
	}
}

// TestRedisRollingRestart runs the code of the docs, and the same with redis-py, while each node restarts. The clients
// find the next node by a host name with three addresses.
func TestRedisRollingRestart(t *testing.T) {
	t.Parallel()
	port := rig.FreePort(t)
	var hosts []string
	c := rig.StartCluster(t, func(n *harness.Node) {
		hosts = append(hosts, "127.0.0."+n.Name[1:])
		n.Settings["redis_addr"] = hosts[len(hosts)-1] + ":" + port
	})
	env := []string{"REDIS_URL=redis://redis.test:" + port, "REDIS_ADDRESSES=" + strings.Join(hosts, ",")}
	apps := startRedisApps(t, env, "ioredis unique", "redis-py unique")
	var restarts []func()
	for _, n := range c.Nodes {
		restarts = append(restarts, func() {
			c.Must(n.Stop(harness.StopTimeout))
			waitForOrders(t, apps)
			c.StartNodes(n)
		})
	}
	for i, counts := range placeOrders(t, apps, restarts...) {
		if counts.twice > 0 || counts.stuck > 0 {
			t.Errorf("%s charged %d orders twice and left %d stuck", apps[i], counts.twice, counts.stuck)
		}
	}
}

// TestRedisStuckKeys uses each redis_in_flight setting of the docs. The applications that it names finish one order
// and die during another one, which is the only one that the list shows.
func TestRedisStuckKeys(t *testing.T) {
	t.Parallel()
	for comment, names := range map[string][]string{
		"the code above":   {"ioredis unique"},
		"Powertools":       {"powertools-python", "powertools-typescript"},
		"node-idempotency": {"node-idempotency"},
	} {
		t.Run(comment, func(t *testing.T) {
			t.Parallel()
			line := regexp.MustCompile("(?m)^redis_in_flight: (.*) # " + comment + "$").FindStringSubmatch(redisDocs(t))
			var setting map[string]string
			if line == nil || yaml.Unmarshal([]byte(line[1]), &setting) != nil {
				t.Fatalf("the docs have no valid setting: %q", line)
			}
			setting["lease"] = "1s"
			c := rig.NewCluster(t, 1, func(n *harness.Node) { n.Settings["redis_addr"], n.Settings["redis_in_flight"] = n.Redis, setting })
			c.StartNodes()
			n := c.Nodes[0]
			for _, a := range startRedisApps(t, []string{"REDIS_URL=redis://" + n.Redis}, names...) {
				if busy, err := a.pay(t.Context(), 0, &redisOrder{name: a.library + "-finished"}); busy || err != nil {
					t.Fatalf("%s: busy %t, error %v", a, busy, err)
				}
				if line, err := a.exchange(0, a.library+"-stuck"); line != "charge" {
					t.Fatalf("%s sent %q, error %v", a, line, err)
				}
				a.Kill()
			}
			rig.Eventually(t, func() error {
				list := rig.Run(t, "keys", "list", "--nodes", c.URLs()[0], "--all-tenants", "--state", "unknown").Text
				if got := strings.Count(list, "onced:redis:0"); got != len(names) || strings.Contains(list, "finished") {
					return fmt.Errorf("want %d stuck keys:\n%s", len(names), list)
				}
				return nil
			})
		})
	}
}

// TestRedisLaravelQueue verifies that Laravel's queue and rate limiter work beside the connection of the docs, and that
// they throw an exception if they use onced by mistake.
func TestRedisLaravelQueue(t *testing.T) {
	t.Parallel()
	requireLaravel(t)
	testenv.Programs(t, "redis-server", "redis-cli")
	port := rig.FreePort(t)
	rig.StartRedis(t, "127.0.0.1", port)
	c := rig.NewCluster(t, 1, func(n *harness.Node) { n.Settings["redis_addr"] = n.Redis })
	c.StartNodes()
	waitForRedis(t, port, "server", "redis_version")
	use := func(defaultServer string) rig.Output {
		command := exec.CommandContext(t.Context(), "php", "apps/queue.php")
		command.Env = append(os.Environ(), redisDocsEnv(t),
			"ONCED_REDIS_URL=redis://"+c.Nodes[0].Redis, "DEFAULT_REDIS_URL=redis://"+defaultServer)
		text, _ := command.CombinedOutput()
		return rig.Output{Text: string(text), Code: command.ProcessState.ExitCode()}
	}
	use("127.0.0.1:"+port).Want(t, 0, "lock: held\n", "queue: accepted the job\n", "limiter: allowed 5\n")
	if jobs := rig.RedisCLI("127.0.0.1", port, "llen", "queues:default"); jobs != "1" {
		t.Errorf("the queue has %s jobs, want 1", jobs)
	}
	if stats := rig.RedisCLI("127.0.0.1", port, "info", "commandstats"); strings.Contains(stats, "cmdstat_set:") {
		t.Errorf("the lock has used Redis:\n%s", stats)
	}
	use(c.Nodes[0].Redis).Want(t, 0, "lock: held\n", "queue: threw UNSUPPORTED ", "limiter: threw UNSUPPORTED ")
}

// waitForRedis waits until a section of INFO contains a text.
func waitForRedis(t *testing.T, port, section, text string) {
	t.Helper()
	rig.Eventually(t, func() error {
		if info := rig.RedisCLI("127.0.0.1", port, "info", section); !strings.Contains(info, text) {
			return fmt.Errorf("want %q in: %s", text, info)
		}
		return nil
	})
}
