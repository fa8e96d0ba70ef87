package browsertest

import (
	"context"
	"os"
	"testing"
)

// TestLostKeys watches a cluster that has lost a payment, after a node has returned with an old copy of its disk.
func TestLostKeys(t *testing.T) {
	c, b := startCluster(t), startBrowser(t)
	last := c.leader()
	behind, reverted := c.Except(last)[0], c.Except(last)[1]
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	reverted.Kill()
	c.must(os.CopyFS(reverted.Data+".old", os.DirFS(reverted.Data)))
	c.must(reverted.Start())
	c.must(c.WaitReady(ctx))
	behind.Kill()
	c.must(c.pay(last, "acme", "order-1"))
	c.Kill(last, reverted)
	reverted.Data += ".old"
	c.must(behind.Start())
	c.must(reverted.Start())
	c.must(c.WaitReady(ctx, behind, reverted))
	c.must(last.Start())

	b.signIn("http://"+behind.API, c.operator)
	b.waitText(".health", last.Name+" has stopped replicating")
	b.waitText("h1", "The cluster has lost keys")
	b.waitText(".role", "not replicating")
	b.screenshot("lost-keys")
}
