package fsm

// This file implements spec §3.20, "Passing on". During a deployment, a function that cannot continue says nothing about the
// function in another process.

// passLevel is the feature level from which operations are passed on, and operators can supply the omitted result of a step.
const passLevel = 11

// Times in milliseconds.
const (
	passTime     = 30 * 60_000
	maxPassPause = 30_000
	// headStart is how long a due operation is left to the processes that poll. The process of a retry can be the one that has
	// passed it on, and a client of 1.0.0 would then tell its caller to stop.
	headStart = 5_000
)

// passOn plans the next offer. The pauses grow slowly, because it can take many offers to reach the right process.
func (n *Named) passOn(now int64) {
	if n.PassedAt == 0 {
		n.PassedAt = now
	}
	n.DueAt = now + min(max((now-n.PassedAt)/20, lookupPause), maxPassPause)
}

// isPassedOn reports whether the last attempt of a named operation has ended because its process could not continue.
func (r *Row) isPassedOn() bool { return r.named().PassedAt != 0 && r.ReportedUnknownAt != 0 }
