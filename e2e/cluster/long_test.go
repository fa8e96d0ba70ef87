//go:build e2e && long && linux

package cluster

import (
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
)

// TestJoinThroughSlowLinkLong gives the nodes their default limits, which needs 10 GiB of disk space.
func TestJoinThroughSlowLinkLong(t *testing.T) { testJoinThroughSlowLink(t, rig.Long) }

func TestWrongClockLong(t *testing.T) { testWrongClock(t, rig.Long) }

func TestDuplicatesLong(t *testing.T) { testDuplicates(t, rig.Long) }

func TestNoMajorityLong(t *testing.T) { testNoMajority(t, rig.Long) }
