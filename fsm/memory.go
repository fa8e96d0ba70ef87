package fsm

import (
	"encoding/binary"
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/stored"
)

// This file counts the memos of each day, and keeps them within their limit (spec §3.21). remember.go says what they mean.

// Memory describes the memos of a table. It is never modified, only replaced.
type Memory struct {
	Since int64 // when the cluster reached admin.MemoryLevel
	// Whole is the day from which the table has had all memos: that of Since, or the oldest day of another cluster's memos.
	// An earlier day has only the records that were still live then.
	Whole stored.Day
	Limit uint64 // of all memos together; 0 until the leader has set it
	// First is the oldest day that is not forgotten. It never decreases, so a day is remembered whole or not at all.
	First  stored.Day
	Counts [stored.RememberedDays + 1]uint64 // the memos of First and of the following days
}

func dayOf(ms int64) stored.Day { return stored.DayOf(onced.Instant(ms)) }

// oldestDay returns the oldest day that is remembered at a time, unless the limit has been reached.
func oldestDay(now int64) stored.Day { return max(dayOf(now)-stored.RememberedDays, 0) }

// Keeps reports whether the table can have memos of a day. m can be nil.
func (m *Memory) Keeps(day stored.Day) bool {
	return m != nil && day >= m.First && day-m.First < stored.Day(len(m.Counts))
}

// Count returns the number of a day's memos. m can be nil.
func (m *Memory) Count(day stored.Day) uint64 {
	if !m.Keeps(day) {
		return 0
	}
	return m.Counts[day-m.First]
}

// Days returns the days that have memos, the oldest first. m can be nil.
func (m *Memory) Days() (days []stored.Day) {
	if m == nil {
		return nil
	}
	for i, count := range m.Counts {
		if count > 0 {
			days = append(days, m.First+stored.Day(i))
		}
	}
	return days
}

// Total returns the number of all memos. m can be nil.
func (m *Memory) Total() (total uint64) {
	if m == nil {
		return 0
	}
	for _, count := range m.Counts {
		total += count
	}
	return total
}

// from returns m without the days before first.
func (m *Memory) from(first stored.Day) *Memory {
	if first <= m.First {
		return m
	}
	next := &Memory{Since: m.Since, Whole: m.Whole, Limit: m.Limit, First: first}
	copy(next.Counts[:], m.Counts[min(int(first-m.First), len(m.Counts)):])
	return next
}

// withinLimit returns m without as many of its oldest days as its limit requires.
func (m *Memory) withinLimit() *Memory {
	for m.Limit != 0 && m.Total() > m.Limit {
		m = m.from(m.First + 1)
	}
	return m
}

// advanceMemory begins the memory once the cluster has its level, and forgets the days that are too old.
func (m *Meta) advanceMemory() {
	if m.FeatureLevel() < admin.MemoryLevel {
		return
	}
	if m.Memory == nil {
		m.Memory = &Memory{Since: m.Clock, Whole: dayOf(m.Clock)}
	}
	m.Memory = m.Memory.from(oldestDay(m.Clock))
}

// MemoryStatus returns nil below admin.MemoryLevel.
func (m Meta) MemoryStatus() *admin.MemoryStatus {
	memory := m.Memory
	if memory == nil {
		return nil
	}
	since := max(memory.Whole, memory.First)
	return &admin.MemoryStatus{
		Since: since, Days: int(max(dayOf(m.Clock)-since, 0)), Keys: memory.Total(), Limit: memory.Limit,
		Shortened: memory.First > oldestDay(m.Clock),
	}
}

// addMemo stores a memo, unless its day is forgotten. It reports whether that has changed the table.
func (x executor) addMemo(memo stored.Memo) (bool, error) {
	meta := x.Meta()
	if !meta.Memory.Keeps(memo.Day) {
		return false, nil
	}
	old, exists, err := x.Memo(memo.Day, memo.Name)
	if err != nil {
		return false, err
	}
	if exists {
		memo.Value = memo.Merge(old)
		if memo.Value == old {
			return false, nil
		}
	}
	x.PutMemo(memo, true)
	if !exists {
		next := *meta.Memory
		next.Counts[memo.Day-next.First]++
		meta.Memory = next.withinLimit()
		x.PutMeta(meta)
	}
	return true, nil
}

// deleteMemos deletes those of the memos that exist, and reports whether there were any.
func (x executor) deleteMemos(memos []stored.Memo) (deleted bool, _ error) {
	for _, memo := range memos {
		_, exists, err := x.Memo(memo.Day, memo.Name)
		if err != nil {
			return false, err
		}
		if !exists {
			continue
		}
		x.PutMemo(memo, false)
		meta := x.Meta()
		next := *meta.Memory
		next.Counts[memo.Day-next.First]--
		meta.Memory = &next
		x.PutMeta(meta)
		deleted = true
	}
	return deleted, nil
}

// importMemos stores the memos of an admin.MemoItem.
func (x executor) importMemos(_ onced.ID, item *command.Item, _ int64) (admin.ImportOutcome, error) {
	memos, err := stored.DecodeMemos(item.Response.GetBody())
	isFuture := func(m stored.Memo) bool { return m.Day > dayOf(x.now) }
	if err != nil || slices.ContainsFunc(memos, isFuture) {
		return admin.ImportConflict, nil
	}
	outcome := admin.ImportExpired
	for _, memo := range memos {
		added, err := x.addMemo(memo)
		switch {
		case err != nil:
			return 0, err
		case added:
			outcome = admin.ImportAdded
		case outcome == admin.ImportExpired && x.Meta().Memory.Keeps(memo.Day):
			outcome = admin.ImportPresent
		}
	}
	if meta := x.Meta(); len(memos) > 0 && memos[0].Day < meta.Memory.Whole {
		next := *meta.Memory
		next.Whole = memos[0].Day
		meta.Memory = &next
		x.PutMeta(meta)
	}
	return outcome, nil
}

// LimitMemoryCommand returns the command that sets Memory.Limit.
func LimitMemoryCommand(limit uint64) *command.Command {
	return &command.Command{Kind: &command.Command_ChangeMemory{ChangeMemory: &command.ChangeMemory{Limit: limit}}}
}

// AllowMemosCommand returns the command that deletes the memos of keys for an operator. There must be at least one.
// tenant is that of the decision.
func AllowMemosCommand(keys []stored.Memo, tenant, who, reason string) *command.Command {
	id := admin.MemoID(keys[0])
	id.Tenant = tenant
	decision := &command.Decision{Id: idMessage(id), Action: admin.DecisionAllowed, Who: who, Reason: reason}
	change := &command.ChangeMemory{Forget: stored.AppendMemos(nil, keys...)}
	return &command.Command{Decision: decision, Kind: &command.Command_ChangeMemory{ChangeMemory: change}}
}

func (x executor) changeMemory(c *command.ChangeMemory, d *command.Decision) error {
	if meta := x.Meta(); c.Limit != 0 && meta.Memory != nil {
		next := *meta.Memory
		next.Limit = c.Limit
		meta.Memory = next.withinLimit()
		x.PutMeta(meta)
	}
	memos, err := stored.DecodeMemos(c.Forget)
	if err != nil {
		return err
	}
	if deleted, err := x.deleteMemos(memos); !deleted || err != nil {
		return err
	}
	return x.addDecision(d, &Row{})
}

const memoryVersion = 1

// Append appends the encoding of m to b.
func (m *Memory) Append(b []byte) []byte {
	b = appendInts(append(b, memoryVersion), m.Since, int64(m.Whole), int64(m.First))
	b = binary.AppendUvarint(b, m.Limit)
	for _, count := range m.Counts {
		b = binary.AppendUvarint(b, count)
	}
	return b
}

// DecodeMemory is the inverse of Memory.Append.
func DecodeMemory(b []byte) (*Memory, error) {
	d := decoder{b: b}
	version := d.byte()
	m := &Memory{Since: d.varint(), Whole: stored.Day(d.varint()), First: stored.Day(d.varint()), Limit: d.uvarint()}
	for i := range m.Counts {
		m.Counts[i] = d.uvarint()
	}
	return m, d.finish("the counts of remembered keys", version, memoryVersion)
}
