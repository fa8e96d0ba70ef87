//go:build e2e && long && linux

package redis

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/lab/testenv"
)

// TestRedisAdvice runs each client with each setting during each kind of fault, and prints the counts. The advice in
// docs/redis.md follows from them.
func TestRedisAdvice(t *testing.T) {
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
	testenv.Programs(t, "redis-server", "redis-cli")
	const host = "127.0.0.1"
	first, second := rig.FreePort(t), rig.FreePort(t)
	primary := rig.StartRedis(t, host, first)
	rig.StartRedis(t, host, second, "--replicaof", host, first)
	waitForRedis(t, second, "replication", "master_link_status:up")
	r := startRelay(t, host+":"+first)
	promote := func() {
		if out := rig.RedisCLI(host, second, "replicaof", "no", "one"); out != "OK" {
			t.Error(out)
		}
	}
	placeOrders(t, startRedisApps(t, r.env, "ioredis unique"), promote, func() {
		r.target.Store(host + ":" + second)
		primary.Kill()
	})
}

// TestRedisResendingLong adds the clients that must be built.
func TestRedisResendingLong(t *testing.T) { testRedisResending(t, rig.Long) }
