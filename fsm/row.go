package fsm

import (
	"cmp"
	"encoding/binary"

	"github.com/cespare/xxhash/v2"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/admin"
)

// Row is the record of a key or a step, as the table stores it. All times and durations are in milliseconds. A Row in a
// table is never modified, only replaced.
//
// A Row is also the encoding of a guardRow, an orderRow, or a nameRow. These have PhaseFree and a scope that no request can
// name. Their rules use those types instead of the fields below.
type Row struct {
	Phase       Phase
	Fingerprint string
	Attempt     uint32
	Token       uint64
	Owner       string
	Route       string
	Request     string
	Service     string
	Digest      string // of the gateway's route; see routelist.Route.Digest

	Retry     bool // the policy is onced.Retry, not onced.Hold
	Lease     int64
	Retention int64
	Tombstone int64

	CreatedAt   int64
	LeaseUntil  int64 // in PhaseFree, the start of the retention; with Standing.OrderPaid, the result of mayRunUntil
	CompletedAt int64 // set once the record is settled

	// ReportedUnknownAt is when the holder reported the outcome of this attempt as unknown, or 0.
	// From then on, its owner cannot get the reservation back.
	ReportedUnknownAt int64
	UnknownReason     string // as reported
	// Timeout is how long the holder of this attempt waits for the operation, and ProbeAfter how long the
	// service can continue after that.
	Timeout, ProbeAfter int64
	// EarlierMayHaveRun means that this attempt took over from another one without knowing its
	// outcome. A release then does not make the key unused.
	EarlierMayHaveRun bool
	// GapQuietAt is the onced.Record.GapQuietAt of this attempt, or 0. In a settled row, it means that the response may
	// belong to an earlier request, whose record is missing.
	GapQuietAt int64

	// Imported means that the outcome, or that it is unknown, comes from an import. Later imports change only such rows.
	Imported bool
	// AnyFingerprint means that the source of the import had no fingerprint. The next reserve for Request sets it.
	AnyFingerprint bool

	Extra *Extra // nil in the usual case

	Checkpoint []byte // JSON, or nil
	Response   []byte // the encoded response; in a tombstone or a detached row, its checksum

	// Detached means that the table keeps the response elsewhere, and has not read it. Commands see such a row only when
	// they expire it.
	Detached bool
}

// Phase is the last transition that was written to a record. Together with the time, it determines
// the record's state. The values are stored on disk.
type Phase uint8

const (
	PhaseRunning   Phase = 1 // The key is reserved. The lease may have expired.
	PhaseUnknown   Phase = 2 // The holder reported an unknown outcome, and the policy is Hold.
	PhaseCompleted Phase = 3 // The response is stored. Retention may have ended.
	PhaseTombstone Phase = 4 // Retention has ended, and the response is deleted.
	PhaseFree      Phase = 5 // The key is unused. The row has its earlier attempts, or a question during a gap.
)

// StateAt returns the record's state at the given time. r can be nil.
func (r *Row) StateAt(now int64) onced.State {
	switch {
	case r == nil || r.Phase == PhaseFree || r.extra().EndsAt != 0 && now >= r.Extra.EndsAt:
		return onced.StateAbsent
	case r.Phase == PhaseUnknown:
		return onced.StateUnknown
	case r.Phase == PhaseRunning && now < r.LeaseUntil:
		return onced.StateInProgress
	case r.Phase == PhaseRunning && (!r.Retry || r.mustEnd()):
		return onced.StateUnknown
	case r.Phase == PhaseRunning && (now < r.LeaseUntil+r.Retention || r.extra().Step != nil):
		return onced.StateInProgress // The next reserve takes over.
	case r.Phase == PhaseRunning:
		return onced.StateAbsent // Nobody took over in time.
	case r.Phase == PhaseCompleted && now < r.ExpiresAt():
		return onced.StateCompleted
	case now < r.ExpiresAt()+r.Tombstone:
		return onced.StateExpired
	}
	return onced.StateAbsent
}

// ExpiresAt returns the end of a settled record's retention.
func (r *Row) ExpiresAt() int64 {
	switch e := r.extra(); {
	case e.Step != nil:
		return cmp.Or(e.EndsAt, int64(admin.MaxInstant))
	case e.Standing.Kept && r.IsErased():
		return e.ErasedAt + r.Retention
	case e.Standing.Kept:
		return int64(admin.MaxInstant)
	}
	return r.CompletedAt + r.Retention
}

// LeaseExpired reports whether the record is running and its lease has expired.
func (r *Row) LeaseExpired(now int64) bool { return r.Phase == PhaseRunning && now >= r.LeaseUntil }

// HeldBy reports whether the owner has the reservation. The lease may have expired.
func (r *Row) HeldBy(owner string) bool {
	return r.Phase == PhaseRunning && r.ReportedUnknownAt == 0 && r.Owner == owner && owner != ""
}

// Settled reports whether the operation is completed.
func (r *Row) Settled() bool { return r.Phase == PhaseCompleted || r.Phase == PhaseTombstone }

// IsOpen reports whether the record is running or unknown. r can be nil.
func (r *Row) IsOpen() bool { return r != nil && (r.Phase == PhaseRunning || r.Phase == PhaseUnknown) }

// Due returns when the record must be expired, or 0 if it stays until someone settles or checks it, or settles its operation.
func (r *Row) Due() int64 {
	switch {
	case r.extra().Step != nil:
		return r.Extra.EndsAt
	case r.IsKept():
		return 0
	case r.Phase == PhaseFree:
		return max(r.LeaseUntil, r.extra().Asked.Until) + r.Retention
	case r.Phase == PhaseCompleted:
		return r.ExpiresAt()
	case r.Phase == PhaseTombstone:
		return r.ExpiresAt() + r.Tombstone
	case r.Phase == PhaseRunning && r.Retry && !r.mustEnd():
		return r.LeaseUntil + r.Retention
	}
	return 0
}

// settle returns a copy of r that is completed with response.
func (r *Row) settle(response *command.Response, now int64) *Row {
	next := *r
	next.Phase, next.Imported = PhaseCompleted, false
	next.CompletedAt = now
	next.Response = appendResponse(nil, response)
	next.Checkpoint, next.ReportedUnknownAt, next.UnknownReason, next.EarlierMayHaveRun = nil, 0, "", false
	next.Timeout, next.ProbeAfter = 0, 0
	if e := r.Extra; e != nil {
		next.Extra = nil
		if !r.isUsual() || r.hasSteps() || e.Step != nil || e.Subject != nil || r.IsErased() {
			next.Extra = &Extra{
				Attempts: e.Attempts, Steps: e.Steps, Step: e.Step, OperationAttempt: e.OperationAttempt, EndsAt: e.EndsAt,
				Subject: e.Subject, Standing: Standing{Shared: e.Standing.Shared, Overrode: e.Standing.Overrode},
				ErasedAt: e.ErasedAt, StepSeed: e.StepSeed,
			}
		}
	}
	return &next
}

// hasResponse reports whether the settled record was completed with the same response.
func (r *Row) hasResponse(response *command.Response) bool {
	if response == nil {
		return false
	}
	encoded := appendResponse(nil, response)
	if r.IsErased() {
		return r.hadResponse(encoded)
	}
	if r.Phase == PhaseTombstone || r.Detached {
		encoded = responseChecksum(encoded)
	}
	return string(encoded) == string(r.Response)
}

// Detach returns a copy of a completed row that has only the checksum of its response.
func (r *Row) Detach() *Row {
	detached := *r
	if !r.Detached {
		detached.Detached, detached.Response = true, responseChecksum(r.Response)
	}
	return &detached
}

// Attach gives a detached row its response back. The row stays detached if the response is another one.
func (r *Row) Attach(response []byte) {
	if string(responseChecksum(response)) == string(r.Response) {
		r.Detached, r.Response = false, response
	}
}

// responseChecksum returns the part of an encoded response that a tombstone keeps.
func responseChecksum(encoded []byte) []byte {
	return binary.BigEndian.AppendUint64(nil, xxhash.Sum64(encoded))
}
