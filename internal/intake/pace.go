package intake

import (
	"context"
	"time"
)

// This file spreads a scan in the background over time, so that calls get most of the CPU.
//
// That matters after a start, when the scans of all nodes and gateways meet the retries of the outage. If calls then
// exceed their time limits, they are repeated, and the cluster falls further behind.

// restFactor is the length of a rest, as a multiple of the work before it. On a busy machine, both take longer.
const restFactor = 4

// PacedScan measures the work of one scan, and lets it rest. It is not safe for concurrent use.
type PacedScan struct {
	resumed time.Time
	worked  time.Duration // before resumed
}

// StartScan returns a PacedScan whose work begins now.
func StartScan() *PacedScan { return &PacedScan{resumed: time.Now()} }

// Rest waits in proportion to the work since the last rest, or until ctx ends.
func (s *PacedScan) Rest(ctx context.Context) {
	work := time.Since(s.resumed)
	select {
	case <-time.After(restFactor * work):
	case <-ctx.Done():
	}
	s.worked += work
	s.resumed = time.Now()
}

// Pause returns how long to wait after the scan, so that this wait and its rests are factor times as long as its work.
func (s *PacedScan) Pause(factor time.Duration) time.Duration {
	work := s.worked + time.Since(s.resumed)
	return factor*work - restFactor*s.worked
}
