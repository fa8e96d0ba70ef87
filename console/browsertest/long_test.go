//go:build long

package browsertest

import "testing"

func TestFindOrderLong(t *testing.T) { testFindOrder(t, 1_000_000) }

func TestGroupsLong(t *testing.T) { testGroups(t, 200, "10,000 keys") }
