//go:build linux

package e2e

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/lab/nodes"
	"github.com/onced/onced/lab/testenv"
)

// redisClients lists the clients that the docs advise on.
var redisClients = []struct{ title, library, file string }{
	{"ioredis", "ioredis", "redisapps/app.cjs"},
	{"node-redis", "node-redis", "redisapps/app.cjs"},
	{"redis-py", "redis-py", "redisapps/app.py"},
	{"go-redis", "go-redis", "../redisapi/clienttest/app/main.go"},
	{"Laravel", "laravel", "redisapps/app.php"},
	{"Lettuce", "lettuce", "redisapps/App.java"},
}

// TestRedisAdviceIsMeasured verifies that the applications contain each setting from the table of clients in the docs.
func TestRedisAdviceIsMeasured(t *testing.T) {
	_, section, _ := strings.Cut(redisDocs(t), "\n## Configure your client\n")
	for _, client := range redisClients {
		source, err := os.ReadFile(client.file)
		if err != nil {
			t.Fatal(err)
		}
		row := regexp.MustCompile(`(?m)^\| ` + client.title + `\b.*`).FindString(section)
		settings := regexp.MustCompile("`(.+?)`").FindAllStringSubmatch(row, -1)
		if len(settings) == 0 {
			t.Errorf("the docs have no settings for %s", client.title)
		}
		for _, setting := range settings {
			if !strings.Contains(string(source), setting[1]) {
				t.Errorf("%s does not contain %s", client.file, setting[0])
			}
		}
	}
}

// TestRedisResending verifies that the settings do what the docs say if the reply to SET NX is lost: the command fails, or
// its repetition finds the marker, which only a unique marker lets the application recognize.
func TestRedisResending(t *testing.T) {
	t.Parallel()
	var names []string
	for _, client := range redisClients {
		if long || client.library != "lettuce" && client.library != "go-redis" { // These two must be built.
			names = append(names, client.library+" once", client.library+" resend", client.library+" unique")
		}
	}
	c := newCluster(t, 1, func(n *nodes.Node) { n.Settings["redis_addr"] = n.Redis })
	c.start()
	r := startRelay(t, c.Nodes[0].Redis)
	for i, a := range startRedisApps(t, r.env, names...) {
		r.cut.Store(true)
		want := map[string]string{"once": "error ", "resend": "busy", "unique": "charge"}[a.setting]
		if line, err := a.exchange(0, fmt.Sprint(cutOrder, i)); !strings.HasPrefix(line, want) || r.cut.Load() {
			t.Errorf("%s sent %q, error %v; want %q after a cut connection", a, line, err, want)
		}
	}
}

// TestRedisAdvice runs each client with each setting during each kind of fault, and prints the counts. The advice in
// docs/redis.md follows from them.
func TestRedisAdvice(t *testing.T) {
	if !long {
		testenv.NotInThisRun(t, "ONCED_LONG is not set")
	}
	var names, rows []string
	for _, client := range redisClients {
		names = append(names, client.library+" once", client.library+" resend", client.library+" unique")
		rows = append(rows, "| "+client.title+" | Send once |", "| | Resend, fixed marker |", "| | Resend, unique marker |")
	}
	header := "| Client | Setting |"
	waits := map[string]time.Duration{}
	for _, fault := range []struct {
		title           string
		clusters, times int
		apply           func(*testing.T, redisCluster, []*redisApp)
	}{
		{"kills", 1, 10, func(_ *testing.T, c redisCluster, _ []*redisApp) { c.killLeader() }},
		{"restarts", 1, 10, func(_ *testing.T, c redisCluster, _ []*redisApp) { c.restartLeader() }},
		// Some clients keep their connection to a frozen node, and would not notice the fault of the next leader.
		{"freezes", 5, 1, func(t *testing.T, c redisCluster, apps []*redisApp) {
			start := time.Now()
			c.freezeLeader(func() { // Only timeouts can end the requests, because the node stays frozen until then.
				for a, wait := range waitForResponses(t, apps, start) {
					waits[a.String()] = max(waits[a.String()], wait)
				}
			})
		}},
	} {
		sums, runs := make([]redisCounts, len(names)), 0
		for range fault.clusters {
			t.Run(fault.title, func(t *testing.T) {
				c := startRedisCluster(t)
				apps := startRedisApps(t, c.env, names...)
				faults := slices.Repeat([]func(){func() { fault.apply(t, c, apps) }}, fault.times)
				for i, counts := range placeOrders(t, apps, faults...) {
					sums[i].twice += counts.twice
					sums[i].stuck += counts.stuck
					sums[i].stuckCharged += counts.stuckCharged
					if apps[i].setting != "resend" && counts.twice > 0 {
						t.Errorf("%s charged %d orders twice", apps[i], counts.twice)
					}
					if apps[i].setting == "unique" && fault.title == "restarts" && counts.stuck > 0 {
						t.Errorf("%s left %d orders stuck", apps[i], counts.stuck)
					}
				}
				runs++
			})
		}
		header += fmt.Sprintf(" %d %s |", runs*fault.times, fault.title)
		for i, sum := range sums {
			rows[i] += fmt.Sprintf(" %s |", sum)
		}
	}
	header += " Longest hang |"
	for i, name := range names {
		rows[i] += fmt.Sprintf(" %.0f s |", waits[name].Seconds())
	}
	t.Logf("twice / stuck / stuck although charged:\n%s\n|%s\n%s",
		header, strings.Repeat("---|", strings.Count(header, "|")-1), strings.Join(rows, "\n"))
}

// TestRedisFailover runs the code of the docs with a Redis primary whose replica takes over, for comparison. The
// application reaches the primary for some time after that, as when the network separates the two servers.
func TestRedisFailover(t *testing.T) {
	if !long {
		testenv.NotInThisRun(t, "ONCED_LONG is not set")
	}
	testenv.Programs(t, "redis-server", "redis-cli")
	const host = "127.0.0.1"
	first, second := freePort(t), freePort(t)
	primary := startRedis(t, host, first)
	startRedis(t, host, second, "--replicaof", host, first)
	waitForRedis(t, second, "replication", "master_link_status:up")
	r := startRelay(t, host+":"+first)
	promote := func() {
		if out := redisCLI(host, second, "replicaof", "no", "one"); out != "OK" {
			t.Error(out)
		}
	}
	placeOrders(t, startRedisApps(t, r.env, "ioredis unique"), promote, func() {
		r.target.Store(host + ":" + second)
		primary.Kill()
	})
}
