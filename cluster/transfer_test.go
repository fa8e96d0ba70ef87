package cluster_test

import (
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/protect"
)

var importOne = admin.ImportRequest{Items: []admin.Item{
	{ID: onced.ID{Tenant: "acme", Key: "old"}, State: onced.StateCompleted, Response: &onced.Response{Status: 201}},
}}

// TestFirstRetryUsesLog uses the empty fingerprint, because a node could mistake it for that of the imported record.
func TestFirstRetryUsesLog(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		ctx, id := c.t.Context(), importOne.Items[0].ID
		if _, err := c.nodes[0].Import(ctx, importOne); err != nil {
			c.t.Fatal(err)
		}
		time.Sleep(5 * time.Second) // until all nodes have the record
		if r, err := c.nodes[1].Reserve(ctx, onced.ReserveRequest{ID: id}); !r.Replayed {
			c.t.Fatalf("got %+v, %v, want a replay", r, err)
		}
		if _, err := c.nodes[2].Reserve(ctx, onced.ReserveRequest{ID: id, Fingerprint: "other"}); onced.CodeOf(err) != onced.CodeConflict {
			c.t.Errorf("got %v, want a conflict", err)
		}
	})
}

func TestExportOfRunningOperation(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		ctx, n := c.t.Context(), c.nodes[0]
		for _, scope := range []string{"", protect.InternalScope} {
			if _, err := n.Reserve(ctx, onced.ReserveRequest{ID: onced.ID{Tenant: "acme", Scope: scope, Key: "running"}}); err != nil {
				c.t.Fatal(err)
			}
		}
		page, err := n.Export(ctx, "")
		if err != nil || len(page.Items) != 1 || page.Items[0].State != onced.StateUnknown || page.Items[0].Scope != "" {
			c.t.Errorf("exporting: got %+v, %v, want the running operation as unknown, and no lock of a gateway", page, err)
		}
	})
}
