package explore

import (
	"math"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/stored"
)

var key = onced.ID{Tenant: "t", Key: "k"}

// pool stores each distinct row, list of routes, and command once. The number 0 means none.
type pool struct {
	rows     []*fsm.Row
	numbers  map[string]uint32
	scratch  []byte
	commands map[call]*command.Command
	entry    command.Entry

	routes       []*fsm.Routes
	routeNumbers map[string]uint32
}

func newPool() *pool {
	return &pool{
		rows: []*fsm.Row{nil}, numbers: map[string]uint32{}, commands: map[call]*command.Command{},
		routes: []*fsm.Routes{nil}, routeNumbers: map[string]uint32{},
	}
}

func (p *pool) number(row *fsm.Row) uint32 {
	if row == nil {
		return 0
	}
	p.scratch = row.Append(p.scratch[:0])
	n, ok := p.numbers[string(p.scratch)]
	if !ok {
		n = uint32(len(p.rows))
		p.rows = append(p.rows, row)
		p.numbers[string(p.scratch)] = n
	}
	return n
}

// apply applies one command to a table, as a separate log entry.
func (p *pool) apply(table fsm.Tx, clock int32, c *command.Command) (fsm.Result, error) {
	p.entry.Version, p.entry.StampMs, p.entry.Commands = fsm.Version, int64(clock), append(p.entry.Commands[:0], c)
	results, err := fsm.Apply(table, 1, &p.entry)
	if err != nil {
		return fsm.Result{}, err
	}
	return results[0], nil
}

// used returns a row, or nil if it only has the history of an unused key, which makes no difference to a gateway.
func (p *pool) used(n uint32) *fsm.Row {
	if row := p.rows[n]; row != nil && row.Phase != fsm.PhaseFree {
		return row
	}
	return nil
}

var _ fsm.Tx = (*sim)(nil)

// Row implements fsm.View.
func (s *sim) Row(onced.ID) (*fsm.Row, error) { return s.pool.rows[s.row], nil }

// PutRow implements fsm.Tx.
func (s *sim) PutRow(_ onced.ID, _, row *fsm.Row) { s.row = s.pool.number(row) }

// CanceledUntil implements fsm.View.
func (s *sim) CanceledUntil(_ onced.ID, owner string) (int64, error) {
	if isExemption(owner) && s.gap.exempt {
		return math.MaxInt32, nil
	}
	for _, c := range s.cancels {
		if c.owner != 0 && ownerNames[c.owner] == owner {
			return int64(c.until), nil
		}
	}
	return 0, nil
}

// PutCancel implements fsm.Tx.
func (s *sim) PutCancel(_ onced.ID, owner string, _, until int64) {
	if isExemption(owner) {
		s.gap.exempt, s.gap.foreign = true, false // From here on, a lookup is as right as without a gap.
		return
	}
	free := -1
	for i, c := range s.cancels {
		if c.owner != 0 && ownerNames[c.owner] == owner {
			free = i
			break
		}
		if c.owner == 0 {
			free = i
		}
	}
	s.cancels[free] = canceledOwner{ownerNumber(owner), int32(until)}
	if until == 0 {
		s.cancels[free] = canceledOwner{}
	}
}

// Due implements fsm.View.
func (s *sim) Due(now int64, limit int) ([]fsm.DueItem, error) {
	if row := s.pool.rows[s.row]; row != nil && row.Due() != 0 && row.Due() <= now {
		return []fsm.DueItem{{At: row.Due(), ID: key}}, nil
	}
	return nil, nil
}

// noValues is a table without values of the Redis port, because the world has none.
type noValues struct{}

// Value implements fsm.View.
func (noValues) Value(onced.ID) (*fsm.Value, error) { return nil, nil }

// Session implements fsm.View.
func (noValues) Session(string) (*fsm.Session, error) { return nil, nil }

// PutValue implements fsm.Tx.
func (noValues) PutValue(onced.ID, *fsm.Value, *fsm.Value) { panic("the world has no values") }

// PutSession implements fsm.Tx.
func (noValues) PutSession(string, *fsm.Session, int) { panic("the world has no values") }

// noMemos is a table that remembers no request, because no record of the world that could be remembered ends.
type noMemos struct{}

// Attached implements fsm.View. The table never detaches a row.
func (noMemos) Attached(_ onced.ID, row *fsm.Row) (*fsm.Row, error) { return row, nil }

// Memo implements fsm.View.
func (noMemos) Memo(stored.Day, string) (string, bool, error) { return "", false, nil }

// Memos implements fsm.View.
func (noMemos) Memos(string) ([]stored.Memo, error) { return nil, nil }

// PutMemo implements fsm.Tx.
func (noMemos) PutMemo(stored.Memo, bool) { panic("the world remembers no requests") }

var emptyMemory = &fsm.Memory{}

// newMeta returns the metadata of a table with noMemos that has always had the latest feature level.
func newMeta(clock int32, lastToken uint8, routes *fsm.Routes) fsm.Meta {
	return fsm.Meta{Clock: int64(clock), LastToken: uint64(lastToken), RaisedLevel: fsm.Version, Routes: routes, Memory: emptyMemory}
}

// PutDecision implements fsm.Tx. No command reads a decision.
func (s *sim) PutDecision(fsm.DueItem, *admin.Decision) {}

// Counts implements fsm.View.
func (s *sim) Counts(string) (fsm.Counts, error) { return fsm.Counts{}, nil }

// PutCounts implements fsm.Tx.
func (s *sim) PutCounts(string, fsm.Counts) {}

// Meta implements fsm.View.
func (s *sim) Meta() fsm.Meta {
	return newMeta(s.tableTime, s.lastToken, s.pool.routes[s.gap.routes])
}

// PutMeta implements fsm.Tx.
func (s *sim) PutMeta(m fsm.Meta) {
	s.tableTime, s.lastToken = int32(m.Clock), uint8(m.LastToken)
	if m.Routes != s.pool.routes[s.gap.routes] {
		s.gap.routes = s.pool.numberRoutes(m.Routes)
	}
}

// ownerNames holds the name of each owner. ownerNumber is the inverse.
var ownerNames = func() (names [64]string) {
	for i := range names {
		names[i] = string(rune('0' + i))
	}
	return names
}()

func ownerNumber(name string) uint8 {
	if name == "" {
		return 0
	}
	return name[0] - '0'
}
