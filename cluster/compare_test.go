package cluster_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/replicas"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/lab/memnet"
	"github.com/onced/onced/lab/tamper"
)

// compare reads all pages of a comparison, each through another running node. It returns the last one, with the sums of all.
func (c *virtualCluster) compare() (all replicas.Page) {
	c.t.Helper()
	for i, ok := 0, true; ok; i++ {
		n := c.nodes[i%3]
		if n == nil || slices.Contains(all.LeftOut, c.peers[i%3].ID) {
			continue
		}
		page, err := n.CompareTables(context.Background(), all.NextCursor)
		if err != nil {
			c.t.Fatal(err)
		}
		page.Compared += all.Compared
		page.Differences = append(all.Differences, page.Differences...)
		all, ok = page, page.NextCursor != ""
	}
	return all
}

// importKeys adds that many completed keys, which are called k0000 and so on.
func (c *virtualCluster) importKeys(count int) {
	c.t.Helper()
	for first := 0; first < count; first += 100 {
		var items []admin.Item
		for i := first; i < first+100; i++ {
			items = append(items, admin.Item{
				ID: id(fmt.Sprintf("k%04d", i)), State: onced.StateCompleted, Response: response("done"), ExpiresAt: onced.InstantOf(time.Now().Add(time.Hour)),
			})
		}
		if _, err := c.nodes[0].Import(context.Background(), admin.ImportRequest{Items: items}); err != nil {
			c.t.Fatal(err)
		}
	}
	c.waitEqualTables()
}

// TestCompareFindsStoredDamage makes n1 lose ten rows, and changes a bit in ten responses. No checksum notices that.
func TestCompareFindsStoredDamage(t *testing.T) {
	inVirtualTime(t, keepDefaults, func(c *virtualCluster) {
		time.Sleep(time.Second) // until the cluster has its feature level
		c.importKeys(2500)
		if got := c.compare(); got.Compared != 2500 || got.Total != 2500 || len(got.Nodes) != 3 || len(got.Differences) > 0 {
			t.Fatalf("before the damage: got %+v", got)
		}
		for i := range 20 {
			harm := tamper.LoseRow
			if i%2 == 1 {
				harm = tamper.FlipBit
			}
			if err := harm(c.nodes[0], id(fmt.Sprintf("k%04d", 125*i))); err != nil {
				t.Fatal(err)
			}
		}
		got := c.compare()
		if len(got.Differences) != 20 || got.Compared != 2500 {
			t.Fatalf("got %+v", got)
		}
		for i, d := range got.Differences {
			othersAgree := d.Holds["n2"] == d.Holds["n3"] && strings.HasPrefix(d.Holds["n2"], "completed ")
			if d.Key != fmt.Sprintf("k%04d", 125*i) || !othersAgree || d.Holds["n1"] == d.Holds["n2"] || (d.Holds["n1"] == "missing") != (i%2 == 0) {
				t.Errorf("got the difference %+v", d)
			}
		}
		if record, err := c.nodes[0].Get(context.Background(), onced.GetRequest{ID: id("k0125")}); err != nil || string(record.Response.Body) != "dond" {
			t.Errorf("the damaged node has the record %+v, %v", record, err)
		}
		time.Sleep(5 * time.Second)
		c.checkIncident("") // It only reports.
		c.checkRefusal("")
	})
}

// TestCompareLeavesOutASilentNode verifies that a node which hangs costs one timeout, and differs from nobody.
func TestCompareLeavesOutASilentNode(t *testing.T) {
	inVirtualTime(t, keepDefaults, func(c *virtualCluster) {
		time.Sleep(time.Second)
		c.importKeys(2500)
		c.net.SetFault("n1", "n3", memnet.Fault{LoseRequests: true})
		c.net.SetFault("n2", "n3", memnet.Fault{LoseRequests: true})
		start := time.Now()
		got := c.compare()
		if took := time.Since(start); took > 6*time.Second || got.Compared != 2500 || len(got.Differences) > 0 || !slices.Equal(got.LeftOut, []string{"n3"}) {
			t.Errorf("got %+v after %v", got, took)
		}
		for _, cursor := range []string{"!", "bm8"} {
			if _, err := c.nodes[0].CompareTables(context.Background(), cursor); codeOf(err) != onced.CodeInvalidRequest {
				t.Errorf("the cursor %q: got the error %v", cursor, err)
			}
		}
	})
}
