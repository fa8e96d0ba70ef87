//go:build !race

package cluster_test

import "time"

const (
	hour         = time.Hour // for leases in virtual time
	defaultSeeds = 40        // for TestRandom and TestPowerCut
)
