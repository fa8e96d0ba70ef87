package cluster_test

import (
	"slices"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/routelist"
)

func TestGroupsLeaveTimeForLookups(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		time.Sleep(time.Minute) // for the feature level
		for name, lookup := range map[string]bool{"POST /plain": false, "POST /lookup": true} {
			route := routelist.Route{Name: name, Match: name, Lookup: lookup, RetentionMs: 3_600_000, LeaseMs: 1000, TimeoutMs: 1000}
			if _, err := c.nodes[0].Routes().ClaimRoutes(c.t.Context(), []routelist.RouteClaim{{Route: route, Purpose: routelist.ClaimUse}}); err != nil {
				c.t.Fatal(err)
			}
			c.reserve(onced.ReserveRequest{ID: id(route.Digest()), Lease: time.Second, Route: name, RouteDigest: route.Digest(), Timeout: 5 * time.Minute})
		}
		c.reserve(onced.ReserveRequest{ID: id("m"), Lease: time.Second, Route: "middleware", Timeout: time.Second, Lookup: &onced.Lookup{Name: "find"}})
		wantAfter := func(wait time.Duration, want ...string) {
			time.Sleep(wait)
			var got []string
			for _, g := range c.nodes[1].LocalStatus().UnknownGroups {
				got = append(got, g.Route)
			}
			slices.Sort(got)
			if !slices.Equal(got, want) {
				c.t.Errorf("got %q, want %q", got, want)
			}
		}
		wantAfter(30*time.Second, "POST /plain")
		wantAfter(6*time.Minute, "POST /plain", "middleware")
		wantAfter(5*time.Minute, "POST /lookup", "POST /plain", "middleware")
	})
}
