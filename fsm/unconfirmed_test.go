package fsm_test

import (
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/routelist"
)

// leaveUnconfirmed returns a session whose key a is an unconfirmed order with a retention of one hour.
func leaveUnconfirmed(t *testing.T, level string) *session {
	s := &session{table: fsmtest.NewTable()}
	s.run(t, strings.Fields("1s pay a pays=1 says=unpaid lease=1s level="+level))
	s.run(t, strings.Fields("100s pay b pays=1 says=paid level="+level))
	return s
}

func (s *session) export(t *testing.T) admin.Item {
	row, _ := s.table.Row(testID("a"))
	item, err := fsm.ExportRow(testID("a"), row, s.table.Meta().Clock)
	if err != nil {
		t.Fatal(err)
	}
	return item
}

// wantImport imports an item at a time, and verifies the outcome, and whether the record is unconfirmed afterward.
func (s *session) wantImport(t *testing.T, at time.Duration, item admin.Item, want admin.ImportOutcome, unconfirmed bool) onced.Record {
	t.Helper()
	s.index++
	c := fsm.ImportCommand(admin.ImportRequest{Items: []admin.Item{item}})
	results, err := fsm.Apply(s.table, s.index, &command.Entry{Version: fsm.Version, StampMs: at.Milliseconds(), Commands: []*command.Command{c}})
	if err != nil {
		t.Fatal(err)
	}
	row, _ := s.table.Row(item.ID)
	got, r := admin.ImportOutcome(results[0].Values[0]), fsm.RecordOf(item.ID, row, at.Milliseconds())
	if got != want || r.Unconfirmed != unconfirmed || (r.ExpiresAt == 0) != unconfirmed {
		t.Fatalf("got the outcome %v and %+v, want %v and unconfirmed: %v", got, r, want, unconfirmed)
	}
	return r
}

func TestExportOfUnconfirmedOrder(t *testing.T) {
	source := leaveUnconfirmed(t, "14")
	unconfirmed := source.export(t)
	source.run(t, strings.Fields("10h check a token=@a"))
	checked := source.export(t)

	// The file is older than the retention, and is imported twice.
	target := &session{table: fsmtest.NewTable()}
	target.wantImport(t, 5*time.Hour, unconfirmed, admin.ImportAdded, true)
	target.wantImport(t, 6*time.Hour, unconfirmed, admin.ImportPresent, true)
	if r := target.wantImport(t, 10*time.Hour, checked, admin.ImportUpdated, false); r.ExpiresAt.Sub(0) > 24*time.Hour {
		t.Errorf("the checked order expires only at %v", r.ExpiresAt.Time())
	}
	target.wantImport(t, 10*time.Hour, unconfirmed, admin.ImportPresent, false)

	(&session{table: fsmtest.NewTable()}).wantImport(t, 10*time.Hour, checked, admin.ImportAdded, false)
	leaveUnconfirmed(t, "14").wantImport(t, 10*time.Hour, checked, admin.ImportUpdated, false) // like a restored backup
	older := leaveUnconfirmed(t, "12").export(t)
	(&session{table: fsmtest.NewTable()}).wantImport(t, time.Hour, older, admin.ImportAdded, true)
}

func TestUnconfirmedOrderLetsItsRouteChange(t *testing.T) {
	s := leaveUnconfirmed(t, "13")
	old, _ := s.table.Row(testID("a"))
	routed, meta := *old, s.table.Meta()
	routed.Digest, meta.Routes = "d", &fsm.Routes{List: []routelist.RouteState{{ID: "d"}}}
	s.table.PutRow(testID("a"), old, &routed)
	s.table.PutMeta(meta)
	s.run(t, strings.Fields("101s keep a token=@a"))
	if live := s.table.Meta().Routes.List[0].LiveUntil.Sub(0); live < time.Hour || live > 2*time.Hour {
		t.Errorf("the route has live keys for %v, want about the retention", live)
	}
}
