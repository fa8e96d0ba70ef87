package explore

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/stored"
)

// Late is a scenario in which requests arrive during a month (spec §3.21).
type Late struct {
	Name     string
	Requests []lateRequest // each can arrive any number of times; the retention defaults to one day
	Runs     int           // reservations in one history
	Actions  int           // of operators in one history
	Limit    int           // that the leader can set at any time; 0 if it sets none
	Upgrade  bool          // the cluster begins below admin.MemoryLevel, and reaches it before time passes
}

// dayZero is the date on which each history begins.
const dayZero stored.Day = 20_000

// moments are the times at which events can happen, from midnight of day 0. A retention of one day ends exactly at the second
// and the third. The last two are on both sides of the end of day 30.
var moments = []time.Duration{day / 2, day + day/2, 2*day + day/2, 29*day + day/2, 31*day - time.Millisecond, 31 * day}

// lateWorld is one state of the search for a Late. A table has pointers, so the state is the events that lead to it.
type lateWorld struct {
	events [31]uint8
	length uint8
}

// month is a real table, and what the specification says about it.
type month struct {
	progress
	rule
	rules   *Late
	table   *fsmtest.Table
	shares  bool // the table also belongs to the other successors of a state
	level   uint32
	actions int
	limit   int // 0 until the leader has set it
	// neededDay is the firstDay of a cluster whose sweeper never lags. The limit counts a record only once it is deleted, so
	// a real cluster can keep older days.
	neededDay int
}

// lateEvent is something that can happen in a month.
type lateEvent struct {
	sentence string
	apply    func(m *month) (possible bool)
}

// lateModel is the model of a Late.
type lateModel struct {
	rules   Late
	events  []lateEvent
	scratch []byte
}

func newLateModel(rules Late) model[lateWorld] {
	l := &lateModel{rules: rules}
	add := func(sentence string, apply func(*month) bool) {
		l.events = append(l.events, lateEvent{sentence, apply})
	}
	add("Time passes.", (*month).passTime)
	add("The sweeper catches up.", (*month).sweep)
	add("The leader sets the limit.", (*month).setLimit)
	add("The feature level rises.", (*month).raiseLevel)
	var ids []onced.ID
	for _, q := range rules.Requests {
		q.retention = cmp.Or(q.retention, day)
		add(fmt.Sprintf("A request arrives: %s.", q), func(m *month) bool { return m.reserve(q) })
		if !slices.Contains(ids, q.id()) {
			ids = append(ids, q.id())
		}
	}
	for _, id := range ids {
		key := fmt.Sprintf("key %s of %s", id.Key, id.Tenant)
		add("The operation with "+key+" succeeds.", func(m *month) bool { return m.complete(id, 200) })
		add("The operation with "+key+" is declined.", func(m *month) bool { return m.complete(id, 402) })
		add("The holder releases "+key+".", func(m *month) bool { return m.release(id) })
		add("An operator forgets "+key+".", func(m *month) bool { return m.act(id, (*month).forgetKey) })
		add("An operator allows "+key+".", func(m *month) bool { return m.act(id, (*month).allowKey) })
		add("An operator erases "+key+".", func(m *month) bool { return m.act(id, (*month).eraseKey) })
	}
	return l
}

func (r lateRequest) String() string {
	parts := []string{fmt.Sprintf("key %s of %s, payload %s, retention %v", r.key, r.account, r.payload, r.retention)}
	add := func(isSet bool, text string) {
		if isSet {
			parts = append(parts, text)
		}
	}
	add(r.tombstone != 0, fmt.Sprint("tombstone ", r.tombstone))
	add(r.oncePer, "once_per")
	add(r.across, "across_accounts")
	add(r.observes, "observe_guards")
	return strings.Join(parts, ", ")
}

func (*lateModel) first() lateWorld { return lateWorld{} }

// replay returns the month that the events of w lead to.
func (l *lateModel) replay(w *lateWorld) *month {
	m := &month{rule: rule{now: moments[0]}, rules: &l.rules, table: fsmtest.NewTable(), level: fsm.Version}
	if l.rules.Upgrade {
		m.level = admin.MemoryLevel - 1
	}
	m.apply(tick)
	for _, e := range w.events[:w.length] {
		l.events[e].apply(m)
	}
	return m
}

func (w lateWorld) with(e event) lateWorld {
	w.events[w.length] = e.index
	w.length++
	return w
}

func (l *lateModel) successors(w *lateWorld, visit func(successor[lateWorld]) bool) {
	before := l.replay(w)
	for i, each := range l.events {
		m := *before
		m.operations, m.shares = slices.Clone(m.operations), true
		if possible := each.apply(&m); !possible && m.broken == "" {
			continue
		}
		e := event{index: uint8(i)}
		l.scratch = m.appendState(l.scratch[:0])
		if !visit(successor[lateWorld]{e, new(w.with(e)), xxhash.Sum64(l.scratch), m.broken}) {
			return
		}
	}
}

func (l *lateModel) describe(w *lateWorld, e event) string {
	m := l.replay(w)
	m.story = &story{}
	m.narrate("%s", l.events[e.index].sentence)
	l.events[e.index].apply(m)
	*w = w.with(e)
	return m.story.String()
}

// appendState appends everything that decides later events. Canceled owners do not, because no call is repeated.
func (m *month) appendState(b []byte) []byte {
	number := func(values ...int) {
		for _, v := range values {
			b = binary.AppendVarint(b, int64(v))
		}
	}
	number(int(m.now/time.Second), int(m.level), m.actions, m.limit, m.firstDay, m.neededDay, len(m.operations))
	for _, o := range m.operations {
		b = append(append(append(b, o.account...), o.key...), o.payload...)
		number(int(o.retention/time.Second), int(o.tombstone/time.Second), int(o.completedAt/time.Second))
		for _, flag := range []bool{o.oncePer, o.across, o.declined, o.allowed, o.deleted, o.forgotten} {
			b = strconv.AppendBool(b, flag)
		}
	}
	for _, id := range m.table.IDs() {
		row, _ := m.table.Row(id) // This table never fails.
		b = row.Append(append(append(b, id.Tenant...), id.Key...))
	}
	if memory := m.table.Meta().Memory; memory != nil {
		b = memory.Append(b)
	}
	return stored.AppendMemos(b, m.table.AllMemos()...)
}

// apply applies one command as a separate log entry.
func (m *month) apply(c *command.Command) fsm.Result {
	if m.shares {
		m.table, m.shares = m.table.Clone(), false
	}
	entry := &command.Entry{Version: m.level, StampMs: int64(dayZero.Start()) + m.now.Milliseconds(), Commands: []*command.Command{c}}
	results, err := fsm.Apply(m.table, 1, entry)
	if err != nil {
		m.fail("The state machine stops: %v", err)
		return fsm.Result{}
	}
	m.followLimit()
	return results[0]
}

// followLimit tells the oracle which days the cluster has forgotten, after it has verified that the specification allows that.
func (m *month) followLimit() {
	memory := m.table.Meta().Memory
	if memory == nil {
		return
	}
	m.neededDay = max(m.neededDay, m.today()-30)
	if m.limit != 0 {
		m.neededDay = max(m.neededDay, m.firstDayWithin(m.limit))
	}
	first := max(int(memory.First-dayZero), 0)
	if first > m.neededDay {
		m.fail("The cluster forgets day %d, although it has room for it.", first-1)
	}
	if first < m.firstDay {
		m.fail("The cluster remembers day %d again.", first)
	}
	m.firstDay = first
}

func (m *month) passTime() bool {
	next := slices.Index(moments, m.now) + 1
	if next == len(moments) || len(m.operations) == 0 || m.level < admin.MemoryLevel {
		return false
	}
	isOpen := func(o pastOperation) bool { return o.isOpen() }
	if next > 1 && slices.ContainsFunc(m.operations, isOpen) { // One completion on a later day stands for all.
		return false
	}
	m.now = moments[next]
	m.apply(tick)
	if m.story != nil {
		m.narrate("It is day %d, %v after midnight.", m.today(), m.now%day)
	}
	return true
}

func (m *month) sweep() bool {
	m.apply(&command.Command{Kind: &command.Command_Expire{Expire: &command.Expire{Limit: 100}}})
	if m.limit != 0 && m.size() > m.limit {
		m.fail("The cluster remembers more than its limit.")
	}
	return true
}

func (m *month) setLimit() bool {
	if m.limit == m.rules.Limit {
		return false
	}
	m.limit = m.rules.Limit
	m.apply(fsm.LimitMemoryCommand(uint64(m.limit)))
	return true
}

func (m *month) raiseLevel() bool {
	if m.level == fsm.Version {
		return false
	}
	m.level = fsm.Version
	m.apply(tick)
	return true
}

var decisions = map[fsm.Outcome]decision{
	fsm.OutcomeReserved:     runs,
	fsm.OutcomeReplayed:     replays,
	fsm.OutcomeConflict:     conflicts,
	fsm.OutcomeKeyExpired:   keyExpired,
	fsm.OutcomeRemembered:   keyExpired,
	fsm.OutcomeGuardDone:    alreadyDone,
	fsm.OutcomeInProgress:   mustWait,
	fsm.OutcomeUnknown:      mustWait,
	fsm.OutcomeGuardRunning: mustWait,
	fsm.OutcomeGuardUnknown: mustWait,
}

// wrongDecision returns what the search reports if the cluster and the specification disagree.
func wrongDecision(got, want decision) string {
	return fmt.Sprintf("The request gets %s, but the specification requires %s.", got, want)
}

// reserve compares the cluster's decision with that of the specification. It does so even if the history has no room for
// another run.
func (m *month) reserve(q lateRequest) bool {
	if o := m.record(q.id()); q.observes && o != nil && o.isOpen() { // That would change what a decline means (spec §3.16).
		return false
	}
	request := onced.ReserveRequest{
		ID: q.id(), Fingerprint: q.payload, Owner: ownerNames[len(m.operations)+1],
		Retention: q.retention, Tombstone: q.tombstone, ObserveGuards: q.observes,
	}
	if q.oncePer {
		guard := onced.Guard{Name: "ship", Label: "order", AcrossAccounts: q.across}
		request.Subject = &onced.Subject{Labels: map[string]string{"order": "7"}, OncePer: guard}
	}
	result := m.apply(fsm.ReserveCommand(request.WithDefaults()))
	got := cmp.Or(decisions[result.Outcome], decision(result.Outcome.String()))
	if m.story != nil {
		m.narrate("It gets %s.", got)
	}
	if want := m.decide(q); got != want {
		m.fail("%s", wrongDecision(got, want))
	}
	if got == runs {
		m.operations = append(m.operations, pastOperation{lateRequest: q, token: onced.Token(result.Row.Token)})
	}
	canEnd := m.now+day <= moments[len(moments)-1]
	hasRoom := canEnd && len(m.operations) <= m.rules.Runs
	return got != runs || hasRoom
}

// settle applies a call of the holder of a key, and returns its operation. It returns nil if the key has no holder.
func (m *month) settle(id onced.ID, call func(onced.Token) *command.Command) *pastOperation {
	o := m.record(id)
	if o == nil || !o.isOpen() {
		return nil
	}
	if result := m.apply(call(o.token)); result.Outcome != fsm.OutcomeDone {
		m.fail("The call of the holder is refused: %s.", result.Outcome)
	}
	return o
}

func (m *month) complete(id onced.ID, status int) bool {
	o := m.settle(id, func(token onced.Token) *command.Command {
		return fsm.CompleteCommand(onced.CompleteRequest{ID: id, Token: token, Response: &onced.Response{Status: status}})
	})
	if o != nil {
		o.completedAt, o.declined = m.now, status >= 400
	}
	return o != nil
}

func (m *month) release(id onced.ID) bool {
	o := m.settle(id, func(token onced.Token) *command.Command {
		return fsm.ReleaseCommand(onced.ReleaseRequest{ID: id, Token: token})
	})
	if o != nil {
		o.deleted = true
	}
	return o != nil
}

// act lets an operator act on a key that has been used. The action receives the token of the key's record, or 0.
func (m *month) act(id onced.ID, action func(*month, onced.ID, onced.Token)) bool {
	wasUsed := slices.ContainsFunc(m.operations, func(o pastOperation) bool { return o.id() == id })
	if !wasUsed || m.actions == m.rules.Actions {
		return false
	}
	var token onced.Token
	if o := m.record(id); o != nil {
		token = o.token
	}
	before := m.appendState(nil)
	action(m, id, token)
	hasEffect := !bytes.Equal(before, m.appendState(nil))
	m.actions++
	return hasEffect
}

func (m *month) forgetKey(id onced.ID, token onced.Token) {
	m.apply(fsm.ForgetCommand(onced.ForgetRequest{ID: id}, token))
	m.forget(id)
}

func (m *month) allowKey(id onced.ID, token onced.Token) {
	m.apply(fsm.AllowCommand(onced.AllowRequest{ID: id, Token: token}))
	m.allow(id)
}

// eraseKey does not tell the oracle, because an erasure changes no decision.
func (m *month) eraseKey(id onced.ID, _ onced.Token) {
	var erasure fsm.Erasure
	erasure.AddRecord(id)
	m.apply(erasure.Command("", ""))
}
