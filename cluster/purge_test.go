package cluster_test

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/lab/leaks"
)

// erase erases a key, and returns the status once the running members have purged their files, or after a minute.
func (c *virtualCluster) erase(key string) onced.PurgeStatus {
	c.t.Helper()
	c.eraseOnly(key)
	return c.awaitPurge()
}

func (c *virtualCluster) eraseOnly(key string) {
	c.t.Helper()
	request := onced.EraseRequest{Tenant: id(key).Tenant, Key: onced.Key(key), Reason: "test"}
	for more := true; more; more = request.Cursor != "" {
		page, err := c.nodes[c.leader()].Erase(context.Background(), request)
		if err != nil {
			c.t.Fatal(err)
		}
		request.Cursor = page.NextCursor
	}
}

func (c *virtualCluster) awaitPurge() onced.PurgeStatus {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	status, err := c.nodes[c.leader()].AwaitPurge(ctx)
	if err != nil {
		c.t.Fatal(err)
	}
	return status
}

func TestPurgeNamesMembersThatAreDown(t *testing.T) {
	const erased, kept = "4242424242420001", "4242424242420002"
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		c.pay("erased", erased, 0)
		c.pay("kept", kept, 0)
		time.Sleep(5 * time.Second) // until the followers have applied it
		down := c.follower()
		c.restart(down) // Now its table has the card, too.
		c.stop(down)
		if got := c.erase("erased").Pending; len(got) != 1 || got[0].Node != c.peers[down].ID || !got[0].Down {
			t.Fatalf("got the pending nodes %+v", got)
		}
		c.wantNodesWith(erased, c.peers[down].ID)

		c.start(down)
		retry, err := c.nodes[down].Reserve(context.Background(), onced.ReserveRequest{ID: id("erased"), Fingerprint: "f"})
		if err != nil || !retry.Replayed || !retry.Record.Response.IsErased() {
			t.Errorf("a retry at the node that has just started got %+v, %v", retry.Record.Response, err)
		}
		c.waitReady()
		time.Sleep(time.Minute) // Nobody asks it to purge.
		c.wantNodesWith(erased)
		c.wantNodesWith(kept, "n1", "n2", "n3")
		if got := c.awaitPurge().Pending; len(got) != 0 {
			t.Errorf("got the pending nodes %+v", got)
		}
		c.stopAll()
		for i := range c.nodes {
			c.start(i)
		}
		c.waitReady()
		c.checkReserve(down, "kept", "replayed")
	})
}

func TestPurgeAndBackups(t *testing.T) {
	const card = "4242424242420001"
	saved := filepath.Join(t.TempDir(), "backup")
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		c.pay("k", card, 0)
		time.Sleep(5 * time.Second) // until the followers have applied it
		leader, follower := c.leader(), c.follower()
		if err := c.nodes[leader].TakeSnapshot(); err != nil { // Now a file of its table has the card.
			t.Fatal(err)
		}
		earlier, err := c.nodes[follower].Backup(context.Background(), false)
		if err != nil {
			t.Fatal(err)
		}
		c.eraseOnly("k")
		later, err := c.nodes[leader].Backup(context.Background(), false) // before the node purges by itself
		if err != nil {
			t.Fatal(err)
		}
		data, _ := io.ReadAll(later)
		later.Close()
		if err := os.WriteFile(saved, data, 0o600); err != nil {
			t.Fatal(err)
		}
		if found, err := leaks.Search([]string{card}, saved); err != nil || len(found) > 0 {
			t.Errorf("searching a backup after the erasure: got %v, %v", found, err)
		}

		if got := c.awaitPurge().Pending; len(got) != 1 || !strings.Contains(got[0].Reason, "waiting for a backup") {
			t.Fatalf("got the pending nodes %+v", got)
		}
		c.wantNodesWith(card, c.peers[follower].ID)
		earlier.Close()
		if got := c.awaitPurge().Pending; len(got) != 0 {
			t.Fatalf("got the pending nodes %+v", got)
		}
		c.wantNodesWith(card)
	})
}

func TestPurgeWhileErasuresKeepComing(t *testing.T) {
	const card = "4242424242420001"
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		c.pay("k", card, 0)
		for range 45 {
			c.eraseOnly("k")
			time.Sleep(2 * time.Second)
		}
		c.wantNodesWith(card)
	})
}
