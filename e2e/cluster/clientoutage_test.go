//go:build e2e && linux

package cluster

import (
	"fmt"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
)

// TestClientWithSilentMajority freezes two nodes. A client that knows all three passes on the refusals of the third at once.
func TestClientWithSilentMajority(t *testing.T) {
	t.Parallel()
	c := rig.StartCluster(t, func(n *harness.Node) { n.Settings["request_timeout"] = "1s" })
	remaining := c.AwaitLeader()
	gone := c.Except(remaining)
	k := c.Client([]string{"http://" + remaining.API, "http://" + gone[0].API, "http://" + gone[1].API}, 0)
	keys := 0
	reserve := func(k onced.Keeper, refused string) error {
		keys++
		_, err := k.Reserve(t.Context(), rig.Reservation(fmt.Sprint("key-", keys), ""))
		if refused == "" {
			return err
		}
		if err == nil || onced.AsProblem(err).Refused != refused {
			return fmt.Errorf("got %v, want the refusal %s", err, refused)
		}
		return nil
	}
	c.Must(reserve(k, ""))
	for _, n := range gone {
		c.Must(n.Signal(syscall.SIGSTOP))
	}
	direct := c.Only(remaining)
	rig.Eventually(t, func() error { return reserve(direct, "no_leader") })
	var took []time.Duration
	for range 21 {
		start := time.Now()
		c.Must(reserve(k, "no_leader"))
		took = append(took, time.Since(start))
	}
	slices.Sort(took)
	if took[10] > 500*time.Millisecond { // A silent node would cost more than a second.
		t.Errorf("the refusals took %v", took)
	}
	for _, n := range gone {
		c.Must(n.Signal(syscall.SIGCONT))
	}
	rig.Eventually(t, func() error { return reserve(k, "") })
}
