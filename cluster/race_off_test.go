//go:build !race

package cluster_test

import "time"

// TestMain reduces these values for -short.
var (
	hour         = time.Hour // for leases in virtual time
	defaultSeeds = 6         // for TestRandom
)
