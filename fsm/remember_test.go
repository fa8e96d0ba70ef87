package fsm_test

import (
	"cmp"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/stored"
)

const (
	day = 24 * time.Hour
	ran = onced.Code("ran")
)

var (
	noon     = onced.InstantOf(time.Date(2027, 1, 8, 12, 0, 0, 0, time.UTC))
	created  = &onced.Response{Status: 201}
	declined = &onced.Response{Status: 402}
)

// month is a table in virtual time.
type month struct {
	*testing.T
	table  *fsmtest.Table
	now    onced.Instant
	level  uint32
	sweeps bool
	owners int
}

// inMonth runs a test with the sweeper, and without it.
func inMonth(t *testing.T, name string, test func(m *month)) {
	for _, sweeps := range []bool{true, false} {
		t.Run(fmt.Sprintf("%s/sweeps=%v", name, sweeps), func(t *testing.T) {
			m := &month{T: t, table: fsmtest.NewTable(), now: noon.Add(-time.Second), level: fsm.Version, sweeps: sweeps}
			test(m)
		})
	}
}

func (m *month) apply(c *command.Command) fsm.Result {
	m.Helper()
	results, err := fsm.Apply(m.table, 1, &command.Entry{Version: m.level, StampMs: int64(m.now), Commands: []*command.Command{c}})
	if err != nil {
		m.Fatal(err)
	}
	result, err := fsm.DecodeResult(fsm.EncodeResult(results[0]))
	if err != nil {
		m.Fatal(err)
	}
	return result
}

// at sets the time to a duration after noon of the first day.
func (m *month) at(d time.Duration) {
	m.now = noon.Add(d)
	m.apply(&command.Command{Kind: &command.Command_Tick{Tick: &command.Tick{}}})
	if m.sweeps {
		m.apply(&command.Command{Kind: &command.Command_Expire{Expire: &command.Expire{Limit: 1000}}})
	}
}

func (m *month) reserve(r onced.ReserveRequest) (onced.ReserveResult, error) {
	m.owners++
	r.Owner = fmt.Sprint("owner-", m.owners, r.OwnerSuffix)
	return fsm.ReserveResult(r.ID, m.apply(fsm.ReserveCommand(r.WithDefaults())))
}

// run runs an operation that must start.
func (m *month) run(r onced.ReserveRequest, response *onced.Response) onced.Token {
	m.Helper()
	granted, err := m.reserve(r)
	if err != nil || granted.Replayed {
		m.Fatalf("%s does not run: %+v, %v", r.Key, granted, err)
	}
	m.apply(fsm.CompleteCommand(onced.CompleteRequest{ID: r.ID, Token: granted.Record.Token, Response: response}))
	return granted.Record.Token
}

// want checks what a reserve gets, and leaves an unused key unused.
func (m *month) want(r onced.ReserveRequest, want onced.Code) {
	m.Helper()
	granted, err := m.reserve(r)
	got := cmp.Or(onced.CodeOf(err), ran)
	if granted.Replayed {
		got = "replayed"
	}
	if got != want {
		m.Errorf("%s after %v: got %s (%v), want %s", r.Key, m.now.Sub(noon), got, err, want)
	}
	if got == ran {
		m.apply(fsm.ReleaseCommand(onced.ReleaseRequest{ID: r.ID, Token: granted.Record.Token}))
	}
}

func (m *month) importItem(item admin.Item) admin.ImportOutcome {
	outcomes, err := fsm.ImportResult(m.apply(fsm.ImportCommand(admin.ImportRequest{Items: []admin.Item{item}})))
	if err != nil {
		m.Fatal(err)
	}
	return outcomes[0]
}

func request(key, fingerprint string) onced.ReserveRequest {
	return onced.ReserveRequest{ID: testID(key), Fingerprint: fingerprint}
}

func shipment(tenant, key, order string, across bool) onced.ReserveRequest {
	guard := onced.Guard{Label: "order", Name: "ship", AcrossAccounts: across}
	return onced.ReserveRequest{
		ID: onced.ID{Tenant: tenant, Key: onced.Key(key)}, Subject: &onced.Subject{Labels: map[string]string{"order": order}, OncePer: guard},
	}
}

func TestLateRetries(t *testing.T) {
	mark := func(status int, outcome string) *onced.Response {
		return &onced.Response{Status: status, Headers: []onced.Header{{Name: onced.OutcomeHeader, Value: outcome}}}
	}
	labeled := func(r *onced.ReserveRequest) { r.Subject = &onced.Subject{Labels: map[string]string{"order": "7"}} }
	for _, c := range []struct {
		name       string
		adjust     func(*onced.ReserveRequest)
		response   *onced.Response
		remembered bool
	}{
		{"success", nil, created, true},
		{"success with a label", labeled, created, true},
		{"stored failure", nil, &onced.Response{Status: 500}, true},
		{"4xx with an effect", nil, mark(409, onced.OutcomeExecuted), true},
		{"decline", nil, declined, false},
		{"decline with a label", labeled, declined, false},
		{"decline with a 200", nil, mark(200, onced.OutcomeDeclined), false},
		{"tombstone", func(r *onced.ReserveRequest) { r.Tombstone = time.Second }, created, false},
		{"short retention", func(r *onced.ReserveRequest) { r.Retention = day - time.Millisecond }, created, false},
		{"own scope", func(r *onced.ReserveRequest) { r.Scope = stored.InternalScope }, created, false},
	} {
		for _, level := range []uint32{admin.MemoryLevel - 1, fsm.Version} { // at the completion
			inMonth(t, fmt.Sprint(c.name, "/level=", level), func(m *month) {
				m.level = level
				m.at(-time.Second)
				m.at(0)
				first := request("k", "charge 10")
				if c.adjust != nil {
					c.adjust(&first)
				}
				m.run(first, c.response)
				m.level = fsm.Version
				m.at(time.Hour)
				m.want(first, "replayed")
				retry := request("k", "charge 10") // with the default periods, so that only the record decides
				retry.Scope = first.Scope
				other := retry
				other.Fingerprint = "charge 20"
				for _, age := range []time.Duration{2 * day, 29 * day, 30*day + 11*time.Hour} {
					m.at(age)
					if c.remembered {
						m.want(retry, onced.CodeKeyExpired)
					} else {
						m.want(retry, ran)
					}
					m.want(other, ran)
				}
				m.at(31 * day)
				m.want(retry, ran)
				if n := len(m.table.AllMemos()); n > 0 || m.table.Meta().Memory.Total() > 0 {
					m.Errorf("%d memos are left, and %d are counted", n, m.table.Meta().Memory.Total())
				}
			})
		}
	}
}

func TestRememberedRequests(t *testing.T) {
	first, second := request("k", "first"), request("k", "second")
	inMonth(t, "the error", func(m *month) {
		m.run(first, created)
		m.at(2 * day)
		_, err := m.reserve(first)
		p := onced.AsProblem(err)
		if p.Record != nil || p.Advice() != onced.RetryStop || !strings.Contains(p.Detail, "2027-01-08") || !strings.Contains(p.Detail, "tombstone") {
			m.Errorf("got %+v", p)
		}
		if counts, _ := m.table.Counts("t"); counts.Keys != 0 {
			m.Errorf("the tenant's quota counts %d keys", counts.Keys)
		}
	})
	inMonth(t, "a different request uses the key", func(m *month) {
		m.run(first, created)
		m.at(2 * day)
		m.run(second, created)
		m.want(first, onced.CodeKeyExpired)
		m.want(second, "replayed")
		m.want(request("k", "third"), onced.CodeConflict)
		m.at(29 * day)
		m.want(first, onced.CodeKeyExpired)
		m.want(second, onced.CodeKeyExpired)
		m.at(31 * day)
		m.want(first, ran)
		m.want(second, onced.CodeKeyExpired)
	})
	inMonth(t, "other tenants and scopes", func(m *month) {
		m.run(first, created)
		m.at(2 * day)
		for _, id := range []onced.ID{{Tenant: "u", Key: "k"}, {Tenant: "t", Scope: "s", Key: "k"}} {
			m.want(onced.ReserveRequest{ID: id, Fingerprint: first.Fingerprint}, ran)
		}
	})
	inMonth(t, "a retention of 30 days ends on time", func(m *month) {
		long := first
		long.Retention = 30 * day
		m.run(long, created)
		m.at(30 * day)
		m.want(long, ran)
	})
	inMonth(t, "a retry with its own period", func(m *month) {
		m.run(first, created)
		m.at(day + time.Hour)
		for tombstone, want := range map[time.Duration]onced.Code{time.Second: ran, 90 * day: onced.CodeKeyExpired} {
			changed := first
			changed.Tombstone = tombstone
			m.want(changed, want)
		}
	})
	inMonth(t, "a longer retention for the response", func(m *month) {
		brief := first
		brief.Retention = time.Hour
		granted, _ := m.reserve(brief)
		m.apply(fsm.CompleteCommand(onced.CompleteRequest{ID: first.ID, Token: granted.Record.Token, Response: created, Retention: day}))
		m.at(2 * day)
		m.want(brief, onced.CodeKeyExpired)
	})
	inMonth(t, "a declined step after an attempt without steps", func(m *month) {
		r := first
		r.OnLapse = onced.Retry
		if _, err := m.reserve(r); err != nil {
			m.Fatal(err)
		}
		m.at(time.Hour)
		r.Steps = true
		granted, _ := m.reserve(r)
		m.run(onced.ReserveRequest{
			ID:   onced.ID{Tenant: "t", Scope: onced.StepScope, Key: stored.StepKey(granted.StepSeed, "charge")},
			Step: &onced.Step{Name: "charge", Key: r.Key, Token: granted.Record.Token},
		}, declined)
		m.apply(fsm.CompleteCommand(onced.CompleteRequest{ID: r.ID, Token: granted.Record.Token, Response: declined}))
		m.at(2 * day)
		m.want(first, onced.CodeKeyExpired)
	})
	inMonth(t, "a decline after an attempt that may have run", func(m *month) {
		repeatable := first
		repeatable.OnLapse = onced.Retry
		m.at(-time.Second)
		if _, err := m.reserve(repeatable); err != nil {
			m.Fatal(err)
		}
		m.at(time.Hour)
		m.run(repeatable, declined)
		m.at(2 * day)
		m.want(repeatable, onced.CodeKeyExpired)
	})
	inMonth(t, "a payment", func(m *month) {
		payment := first
		payment.Timeout, payment.ObserveGuards, payment.Pays = time.Minute, true, &onced.Payment{Order: []string{"7"}}
		m.run(payment, created)
		m.at(2 * day)
		m.want(first, ran)
	})
	inMonth(t, "tags", func(m *month) {
		tagged := func(fingerprint, tag string) onced.ReserveRequest {
			r := request("k", fingerprint)
			r.OwnerSuffix = stored.TagMark + strings.Repeat(tag, stored.TagLength)
			return r
		}
		m.run(tagged("first", "a"), created)
		m.at(2 * day)
		m.want(tagged("other order of fields", "a"), onced.CodeKeyExpired)
		m.want(tagged("first", "b"), ran)
		m.want(first, onced.CodeKeyExpired)
	})
	inMonth(t, "an erased record", func(m *month) {
		r := shipment("t", "k", "7", false)
		r.Fingerprint = "first"
		m.run(r, created)
		var erasure fsm.Erasure
		erasure.AddRecord(r.ID)
		m.apply(erasure.Command("w", "r"))
		m.at(2 * day)
		m.want(first, onced.CodeKeyExpired)
		m.want(second, ran)
		m.want(shipment("t", "new", "7", false), onced.CodeGuardDone)
		if memos, _ := m.table.Memos(stored.KeyName(r.ID)); len(memos) != 1 || len(memos[0].Value) != 2 {
			m.Errorf("got %q, want one memo with 16 bits of the fingerprint", memos)
		}
	})
	inMonth(t, "imports", func(m *month) {
		m.at(0)
		m.importItem(admin.Item{ID: testID("any"), State: onced.StateCompleted, Response: created})
		m.importItem(admin.Item{ID: testID("declined"), State: onced.StateCompleted, Response: declined})
		m.importItem(admin.Item{
			ID: first.ID, State: onced.StateCompleted, Response: created, Fingerprint: new("first"), CreatedAt: noon.Add(-2 * day), ExpiresAt: noon.Add(-day),
		})
		m.at(2 * day)
		m.want(request("any", "whatever"), onced.CodeKeyExpired)
		m.importItem(admin.Item{ID: testID("any"), State: onced.StateUnknown})
		m.want(request("any", "whatever"), onced.CodeOutcomeUnknown)
		m.want(request("declined", "whatever"), ran)
		m.want(first, onced.CodeKeyExpired)
		m.want(second, ran)
	})
	inMonth(t, "forget", func(m *month) {
		m.run(first, created)
		m.at(2 * day)
		token := m.run(second, created)
		m.apply(fsm.ForgetCommand(onced.ForgetRequest{ID: first.ID}, token))
		m.at(4 * day)
		m.want(first, ran)
		m.want(second, ran)
	})
}

func TestRememberedGuards(t *testing.T) {
	first, next := shipment("t", "first", "7", false), shipment("t", "next", "7", false)
	inMonth(t, "a month", func(m *month) {
		m.run(first, created)
		m.run(shipment("t", "declined", "8", false), declined)
		for _, age := range []time.Duration{2 * day, 29 * day} {
			m.at(age)
			m.want(next, onced.CodeGuardDone)
			m.want(shipment("t", "next", "8", false), ran)
			overlapping := shipment("t", "next", "7", false)
			overlapping.Subject.OneAtATime, overlapping.Subject.OncePer = overlapping.Subject.OncePer, onced.Guard{}
			m.want(overlapping, ran)
		}
		m.at(31 * day)
		m.want(next, ran)
	})
	for _, was := range []bool{false, true} {
		for _, is := range []bool{false, true} {
			inMonth(t, fmt.Sprint("across accounts ", was, " and ", is), func(m *month) {
				m.run(shipment("t", "first", "7", was), created)
				m.at(2 * day)
				m.want(shipment("u", "next", "7", is), map[bool]onced.Code{true: onced.CodeGuardDone, false: ran}[was && is])
				m.want(shipment("t", "next", "7", is), onced.CodeGuardDone)
			})
		}
	}
	inMonth(t, "an import joins the guard", func(m *month) {
		m.run(first, created)
		m.at(2 * day)
		m.importItem(admin.Item{ID: testID("brief"), State: onced.StateCompleted, Response: created, Subject: first.Subject, Retention: time.Hour})
		m.at(3 * day)
		m.want(next, onced.CodeGuardDone)
	})
	observed := shipment("t", "observed", "7", false)
	observed.ObserveGuards = true
	for _, order := range [][]onced.ID{{first.ID, observed.ID}, {observed.ID, first.ID}} {
		inMonth(t, "two keys on one day", func(m *month) {
			m.run(first, created)
			m.run(observed, created)
			m.at(2 * day)
			for _, id := range order {
				m.want(next, onced.CodeGuardDone)
				m.apply(fsm.ForgetCommand(onced.ForgetRequest{ID: id}, 0))
			}
			m.want(next, ran)
		})
	}
	inMonth(t, "an allow that expects a record", func(m *month) {
		token := m.run(first, created)
		m.at(2 * day)
		m.apply(fsm.AllowCommand(onced.AllowRequest{ID: first.ID, Token: token + 1}))
		m.want(next, onced.CodeGuardDone)
	})
	inMonth(t, "allowed before its end", func(m *month) {
		token := m.run(first, created)
		m.apply(fsm.AllowCommand(onced.AllowRequest{ID: first.ID, Token: token}))
		m.at(2 * day)
		m.want(first, ran)
	})
	for name, c := range map[string]*command.Command{
		"allowed":   fsm.AllowCommand(onced.AllowRequest{ID: first.ID}),
		"forgotten": fsm.ForgetCommand(onced.ForgetRequest{ID: first.ID}, 0),
	} {
		inMonth(t, name+" after its end", func(m *month) {
			m.run(first, created)
			m.at(2 * day)
			if got := m.apply(c).Outcome; got != fsm.OutcomeDone || len(m.table.Decisions()) != 1 {
				m.Errorf("got %v, and the decisions %v", got, m.table.Decisions())
			}
			m.want(next, ran)
			m.want(first, ran)
		})
	}
}

func TestLimitOfMemory(t *testing.T) {
	m := &month{T: t, table: fsmtest.NewTable(), level: fsm.Version, sweeps: true}
	key := func(day, i int) onced.ReserveRequest { return request(fmt.Sprint(day, "-", i), "") }
	m.at(-time.Second)
	m.apply(fsm.LimitMemoryCommand(25))
	for d := range 5 {
		m.at(time.Duration(d) * day)
		for i := range 10 {
			m.run(key(d, i), created)
		}
	}
	wantFrom := func(first int, keys uint64) {
		t.Helper()
		for d := range 4 {
			m.want(key(d, 0), map[bool]onced.Code{true: onced.CodeKeyExpired, false: ran}[d >= first])
		}
		got := m.table.Meta().MemoryStatus()
		if got.Since != stored.DayOf(noon)+stored.Day(first) || got.Days != 4-first || got.Keys != keys || !got.Shortened {
			t.Errorf("got %+v, want %d keys from day %d", got, keys, first)
		}
	}
	wantFrom(2, 20)
	m.apply(fsm.LimitMemoryCommand(1000))
	wantFrom(2, 20)
	m.apply(fsm.LimitMemoryCommand(10))
	wantFrom(3, 10)
}

// TestStatusAfterUpgrade has one record that outlives the upgrade. The other requests of its day are not remembered.
func TestStatusAfterUpgrade(t *testing.T) {
	m := &month{T: t, table: fsmtest.NewTable(), now: noon, level: admin.MemoryLevel - 1, sweeps: true}
	m.run(onced.ReserveRequest{ID: testID("k"), Retention: 20 * day}, created)
	m.level = fsm.Version
	m.at(19 * day)
	m.at(21 * day)
	if got := m.table.Meta().MemoryStatus(); got.Days != 2 || got.Keys != 1 || got.Shortened {
		t.Errorf("got %+v, want 2 days and 1 key", got)
	}
}

func TestImportOfMemos(t *testing.T) {
	source := &month{T: t, table: fsmtest.NewTable(), now: noon, level: fsm.Version, sweeps: true}
	source.run(shipment("t", "first", "7", false), created)
	source.at(2 * day)
	item := admin.MemoItem(source.table.AllMemos())
	for age, want := range map[time.Duration]admin.ImportOutcome{2 * day: admin.ImportAdded, 31 * day: admin.ImportExpired, -day: admin.ImportConflict} {
		m := &month{T: t, table: fsmtest.NewTable(), now: noon.Add(age), level: fsm.Version}
		if got := m.importItem(item); got != want {
			t.Errorf("after %v: got the outcome %d, want %d", age, got, want)
		}
		if want != admin.ImportAdded {
			continue
		}
		if got := m.importItem(item); got != admin.ImportPresent || m.table.Meta().Memory.Total() != 2 {
			t.Errorf("a repeated import has the outcome %d, and leaves %d memos", got, m.table.Meta().Memory.Total())
		}
		m.want(shipment("t", "first", "7", false), onced.CodeKeyExpired)
		m.want(shipment("t", "next", "7", false), onced.CodeGuardDone)
	}
	for end := range 10 {
		damaged := item
		damaged.Response = &onced.Response{Status: 200, Body: item.Response.Body[:end]}
		if err := damaged.Validate(); err == nil {
			t.Errorf("an item with %d bytes of memos is valid", end)
		}
	}
}

func TestChecksumOfMemos(t *testing.T) {
	history := func(value string) uint64 {
		m := &month{T: t, table: fsmtest.NewTable(), now: noon, level: fsm.Version}
		m.importItem(admin.MemoItem([]stored.Memo{{Day: stored.DayOf(noon), Name: stored.KeyName(testID("k")), Value: value}}))
		return m.table.Meta().History
	}
	if history("aaaa") == history("aaab") {
		t.Error("tables with different memos have the same checksum")
	}
}
