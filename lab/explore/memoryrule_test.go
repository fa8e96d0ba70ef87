package explore

import (
	"slices"
	"time"

	"github.com/onced/onced"
)

// This file is the oracle of the search for remembered requests. It follows spec §3.21, and uses nothing of package fsm.
// It keeps every operation forever, so it knows neither hashes nor a sweeper.

const day = 24 * time.Hour

// lateRequest is a request that can arrive at any time.
type lateRequest struct {
	account, key, payload string
	oncePer, across       bool // all guards have the same name and value
	observes              bool // it runs whatever its guard says
	retention, tombstone  time.Duration
}

func (r lateRequest) id() onced.ID { return onced.ID{Tenant: r.account, Key: onced.Key(r.key)} }

// counts reports whether the guard of r counts the record of another request (spec §3.16).
func (r lateRequest) counts(other lateRequest) bool {
	bothAcross := r.across && other.across
	return r.oncePer && other.oncePer && (r.account == other.account || bothAcross)
}

// decision is what a caller learns from a reserve.
type decision string

const (
	runs        decision = "a reservation"
	replays     decision = "a replay"
	conflicts   decision = "idempotency_conflict"
	keyExpired  decision = "key_expired"
	alreadyDone decision = "guard_already_done"
	mustWait    decision = "a refusal for an unfinished operation"
)

// pastOperation is a request that has received a reservation. Times count from midnight of day 0.
type pastOperation struct {
	lateRequest
	token       onced.Token
	completedAt time.Duration // 0 until it is completed
	declined    bool
	allowed     bool
	deleted     bool // by a release or an operator
	forgotten   bool // it was deleted while it was remembered
}

func (o *pastOperation) isOpen() bool { return !o.deleted && o.completedAt == 0 }

func (o *pastOperation) day() int { return int(o.completedAt / day) }

// rule decides reserves as the specification does.
type rule struct {
	now        time.Duration
	operations []pastOperation
	firstDay   int // the limit has made the cluster forget all earlier days
}

func (r *rule) today() int { return int(r.now / day) }

func (r *rule) hasRecord(o *pastOperation) bool {
	if o.deleted {
		return false
	}
	return o.isOpen() || r.now < o.completedAt+o.retention+o.tombstone
}

// record returns the operation that has the record of a key, or nil.
func (r *rule) record(id onced.ID) *pastOperation {
	for i := range r.operations {
		if o := &r.operations[i]; o.id() == id && r.hasRecord(o) {
			return o
		}
	}
	return nil
}

func (r *rule) remembers(o *pastOperation) bool {
	if o.deleted || o.declined || o.allowed || r.hasRecord(o) {
		return false
	}
	if o.tombstone != 0 || o.retention < day || o.retention >= 30*day {
		return false
	}
	return r.keeps(o.day())
}

func (r *rule) keeps(day int) bool { return r.today() <= day+30 && day >= r.firstDay }

// recalls reports whether a remembered operation can refuse the request.
func (r *rule) recalls(q lateRequest, o *pastOperation) bool {
	age := r.now - time.Duration(o.day())*day
	if q.tombstone != 0 && age >= q.retention+q.tombstone {
		return false
	}
	return r.remembers(o)
}

// decide makes the checks of spec §2.4.
func (r *rule) decide(q lateRequest) decision {
	record := r.record(q.id())
	hasOwnRecord := record != nil && record.payload == q.payload
	isRetry := func(o pastOperation) bool { return o.id() == q.id() && o.payload == q.payload && r.recalls(q, &o) }
	switch {
	case !hasOwnRecord && slices.ContainsFunc(r.operations, isRetry):
		return keyExpired
	case record == nil:
		return r.decideGuard(q)
	case !record.isOpen() && r.now >= record.completedAt+record.retention:
		return keyExpired
	case !hasOwnRecord:
		return conflicts
	case record.isOpen():
		return mustWait
	}
	return replays
}

func (r *rule) decideGuard(q lateRequest) decision {
	result := runs
	for _, o := range r.operations {
		switch {
		case q.observes || !q.counts(o.lateRequest) || o.declined || o.allowed:
		case o.isOpen():
			result = mustWait
		case r.hasRecord(&o) || r.recalls(q, &o):
			return alreadyDone
		}
	}
	return result
}

// forget is an operator's DELETE without force.
func (r *rule) forget(id onced.ID) {
	if record := r.record(id); record != nil && record.isOpen() {
		return
	}
	for i := range r.operations {
		if o := &r.operations[i]; o.id() == id {
			o.forgotten = o.forgotten || r.remembers(o)
			o.deleted = true
		}
	}
}

// allow is an operator's allow.
func (r *rule) allow(id onced.ID) {
	switch record := r.record(id); {
	case record == nil:
		r.forget(id)
	case record.oncePer && !record.isOpen():
		record.allowed = true
	}
}

// guards returns how often the once_per of a request counts toward the limit.
func (r lateRequest) guards() int {
	switch {
	case r.across:
		return 2
	case r.oncePer:
		return 1
	}
	return 0
}

// size returns how much counts toward the limit. The guards of a forgotten key block nothing, but count as long as their day does.
func (r *rule) size() (size int) {
	for _, o := range r.operations {
		switch {
		case r.remembers(&o):
			size += 1 + o.guards()
		case o.forgotten && r.keeps(o.day()):
			size += o.guards()
		}
	}
	return size
}

// firstDayWithin returns the oldest day from which the remembered operations fit into a limit.
func (r rule) firstDayWithin(limit int) int {
	for r.size() > limit {
		r.firstDay++
	}
	return r.firstDay
}
