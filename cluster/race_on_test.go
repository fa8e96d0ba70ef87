//go:build race

package cluster_test

import "time"

// The race detector makes the nodes ten times as slow, so tests in virtual time use shorter leases
// and fewer seeds.
const (
	hour         = 20 * time.Minute
	defaultSeeds = 2
)
