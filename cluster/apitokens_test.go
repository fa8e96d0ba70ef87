package cluster_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster"
	"github.com/onced/onced/internal/admin"
)

func (c *virtualCluster) changeTokens(i int, change admin.APITokenChange) admin.APITokenList {
	c.t.Helper()
	list, err := c.nodes[i].ChangeAPITokens(context.Background(), change)
	if err != nil {
		c.t.Fatal(err)
	}
	return list
}

func (c *virtualCluster) createToken(i int, number byte, expiresAt onced.Instant) onced.Instant {
	c.t.Helper()
	token := &admin.APIToken{Digest: admin.TokenDigest{number}, Name: string('a' + number), Roles: []string{"client"}, ExpiresAt: expiresAt}
	return c.changeTokens(i, admin.APITokenChange{Create: token}).Now
}

// checkToken verifies a token's state on a node, which can also be "unknown" or "unavailable". It returns how long that took.
func (c *virtualCluster) checkToken(i int, number byte, want admin.APITokenState) time.Duration {
	c.t.Helper()
	start, got := time.Now(), admin.APITokenState("unknown")
	if t, err := c.nodes[i].FindAPIToken(context.Background(), admin.TokenDigest{number}); err != nil {
		got = admin.APITokenState(onced.CodeOf(err))
	} else if t != nil {
		got = t.State
	}
	if got != want {
		c.t.Errorf("node %d: token %d is %s, want %s", i, number, got, want)
	}
	return time.Since(start)
}

func TestAPITokensOnAllNodes(t *testing.T) {
	inVirtualTime(t, func(*cluster.Config) {}, func(c *virtualCluster) {
		var now onced.Instant
		for i := range c.nodes {
			c.checkToken(i, 9, "unknown")
		}
		for number := range byte(3) {
			now = c.createToken(int(number), number, 0)
			for i := range c.nodes {
				c.checkToken(i, number, admin.APITokenActive)
			}
		}
		c.createToken(0, 3, now.Add(5*time.Second))
		c.changeTokens(0, admin.APITokenChange{Revoke: []admin.TokenDigest{{0}}})
		time.Sleep(time.Second)
		for i := range c.nodes {
			c.checkToken(i, 0, admin.APITokenRevoked)
			if took := c.checkToken(i, 3, admin.APITokenActive); took != 0 {
				c.t.Errorf("an active token waited for %v", took)
			}
		}
		time.Sleep(4100 * time.Millisecond)
		c.restart(1)
		for i := range c.nodes {
			c.checkToken(i, 3, admin.APITokenExpired)
			c.checkToken(i, 1, admin.APITokenActive)
		}
	})
}

// TestAPITokensWhileCutOff verifies that a node without a majority neither accepts a revoked token nor refuses a new one.
func TestAPITokensWhileCutOff(t *testing.T) {
	for _, role := range []string{"leader", "follower"} {
		inVirtualTime(t, func(*cluster.Config) {}, func(c *virtualCluster) {
			c.createToken(0, 0, 0)
			time.Sleep(2 * time.Second)
			alone := c.leader()
			if role == "follower" {
				alone = c.follower()
			}
			other := (alone + 1) % 3
			c.checkToken(alone, 0, admin.APITokenActive)
			c.cutOff(alone)
			var calls sync.WaitGroup
			calls.Go(func() { c.checkToken(alone, 1, "unavailable") })
			calls.Go(func() {
				time.Sleep(time.Second)
				c.checkToken(alone, 0, "unavailable")
			})
			time.Sleep(5300 * time.Millisecond)
			c.createToken(other, 1, 0)
			c.changeTokens(other, admin.APITokenChange{Revoke: []admin.TokenDigest{{0}}})
			for number := range byte(3) {
				if took := c.checkToken(alone, number, "unavailable"); took != 0 {
					c.t.Errorf("%s: the refusal took %v", role, took)
				}
			}
			calls.Wait()
			c.stop(alone)
			c.start(alone)
			c.checkToken(alone, 0, "unavailable")
			c.checkToken(alone, 1, "unavailable")
			c.net.Heal()
			c.waitReady()
			time.Sleep(time.Second)
			c.checkToken(alone, 0, admin.APITokenRevoked)
			c.checkToken(alone, 1, admin.APITokenActive)
		})
	}
}

// TestAPITokensDuringElection verifies that no token fails on the nodes that keep a majority.
func TestAPITokensDuringElection(t *testing.T) {
	inVirtualTime(t, func(*cluster.Config) {}, func(c *virtualCluster) {
		c.createToken(0, 0, 0)
		leader := c.leader()
		c.cutOff(leader)
		var calls sync.WaitGroup
		for range 70 {
			calls.Go(func() { c.checkToken((leader+1)%3, 0, admin.APITokenActive) })
			calls.Go(func() { c.checkToken((leader+2)%3, 1, "unknown") })
			time.Sleep(100 * time.Millisecond)
		}
		calls.Wait()
	})
}

// TestPrivateServiceNeedsItsLevel matters because an older node would compute other rows for the service's orders.
func TestPrivateServiceNeedsItsLevel(t *testing.T) {
	older := func(cfg *cluster.Config) { cfg.SetMaxLevel(admin.ServiceLevel - 1) }
	inVirtualTime(t, older, func(c *virtualCluster) {
		_, err := c.nodes[0].ChangeAPITokens(c.t.Context(), admin.APITokenChange{AddService: "billing"})
		if codeOf(err) != onced.CodeUnavailable || c.nodes[0].PrivateServices() != nil {
			c.t.Errorf("got %v, and the services %q", err, c.nodes[0].PrivateServices())
		}
	})
}
