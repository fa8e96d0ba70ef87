package cluster_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster"
)

// TestEndOfWrite checks what ends a write that cannot reach a majority.
func TestEndOfWrite(t *testing.T) {
	const timeout = 5 * time.Second
	for name, tc := range map[string]struct {
		deadline, failAfter, want time.Duration
		detail                    string
	}{
		"the caller's deadline": {deadline: time.Second, want: time.Second},
		"the request timeout":   {deadline: time.Hour, want: timeout},
		"a failure of the node": {deadline: timeout, failAfter: time.Second, want: time.Second, detail: "this node has stopped"},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(c *cluster.Config) { c.RequestTimeout = timeout }, func(c *virtualCluster) {
				follower := c.follower()
				c.cutOff(follower)
				n := c.nodes[follower]
				if tc.failAfter > 0 {
					time.AfterFunc(tc.failAfter, func() { n.Fail(errors.New("the disk is broken")) })
				}
				ctx, cancel := context.WithTimeout(context.Background(), tc.deadline)
				defer cancel()
				start := time.Now()
				_, err := n.Complete(ctx, onced.CompleteRequest{ID: id("k"), Token: 1, Unknown: true})
				if took := time.Since(start); took < tc.want || took > tc.want+250*time.Millisecond {
					c.t.Errorf("the write ended after %v, want %v", took, tc.want)
				}
				if codeOf(err) != onced.CodeUnavailable || !strings.Contains(err.Error(), tc.detail) {
					c.t.Errorf("got the error %v, want unavailable with %q", err, tc.detail)
				}
			})
		})
	}
}
