package cluster_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster"
	"github.com/onced/onced/lab/memnet"
)

// writePair reserves and completes a key with a response of 300 bytes.
func writePair(n *cluster.Node, key string) error {
	reserved, err := n.Reserve(context.Background(), onced.ReserveRequest{ID: id(key), Fingerprint: "f"})
	if err != nil {
		return err
	}
	_, err = n.Complete(context.Background(), onced.CompleteRequest{ID: id(key), Token: reserved.Record.Token, Response: response(string(make([]byte, 300)))})
	return err
}

// TestMessagesPerPair limits the number of messages between the nodes for a pair of reserve and
// complete. Each of its two log entries needs one message to each follower. A follower also sends
// the commands that it receives to the leader.
func TestMessagesPerPair(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		var messages atomic.Int64
		c.net.SetHook(func(memnet.Message) memnet.Fault {
			messages.Add(1)
			return memnet.Fault{}
		})
		for name, tc := range map[string]struct {
			node int
			most float64
		}{
			"leader":   {c.leader(), 4.2},
			"follower": {c.follower(), 6.2},
		} {
			const pairs = 100
			before := messages.Load()
			for i := range pairs {
				if err := writePair(c.nodes[tc.node], fmt.Sprintf("%s-%d", name, i)); err != nil {
					t.Fatal(err)
				}
			}
			got := float64(messages.Load()-before) / pairs
			t.Logf("%s: %.2f messages for each pair", name, got)
			if got > tc.most {
				t.Errorf("%s: got %.2f messages for each pair, want at most %.1f", name, got, tc.most)
			}
		}
	})
}

// BenchmarkPairs measures pairs of reserve and complete on three nodes.
func BenchmarkPairs(b *testing.B) {
	for _, callers := range []int{1, 64} {
		b.Run(fmt.Sprintf("callers=%d", callers), func(b *testing.B) {
			c := startCluster(b, 3, nil)
			var next atomic.Int64
			b.SetParallelism(max(1, callers/2))
			b.ResetTimer()
			b.RunParallel(func(pb *testing.PB) {
				node := c.nodes[next.Add(1)%3]
				for pb.Next() {
					if err := writePair(node, fmt.Sprintf("k%d", next.Add(1))); err != nil {
						b.Error(err)
						return
					}
				}
			})
		})
	}
}
