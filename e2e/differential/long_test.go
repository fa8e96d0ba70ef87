//go:build e2e && long

package differential

import "testing"

// TestDifferentialLong has enough logs to reach each kind of command and each outcome.
func TestDifferentialLong(t *testing.T) { compareLogs(t, manyLogs) }
