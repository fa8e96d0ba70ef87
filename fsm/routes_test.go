package fsm_test

import (
	"errors"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/internal/routelist"
)

func TestRoutesCodec(t *testing.T) {
	gap := routelist.Gap{Cause: routelist.GapRestore, Since: 1, QuietAt: 2, Until: 3}
	want := &fsm.Routes{Gap: gap, Losses: []string{"n1"}, List: []routelist.RouteState{{
		Route: routelist.Route{Service: "s", Name: "n", Match: "m", Settings: []routelist.RouteSetting{{Name: "a", Value: "b"}}, Lookup: true, SharedLookup: true,
			RetentionMs: 4, LeaseMs: 5, TimeoutMs: 6, ProbeAfterMs: 7},
		ID: "d", Status: routelist.RouteRetired, Replaces: []string{"e"}, LiveUntil: 8, SeenAt: 9, RefusedAt: 10, InUse: true, AcceptedAt: 11, BusyUntil: 12, Gap: gap,
	}}}
	encoded := want.Append(nil)
	got, err := fsm.DecodeRoutes(encoded)
	if diff := cmp.Diff(want, got); err != nil || diff != "" {
		t.Errorf("%v\n%s", err, diff)
	}
	for n := range encoded {
		if _, err := fsm.DecodeRoutes(encoded[:n]); !errors.Is(err, fsm.ErrCorrupt) {
			t.Errorf("the first %d bytes: got %v", n, err)
		}
	}
}

// TestDigestBelowItsLevel verifies that nodes of two releases have the same table during an upgrade.
func TestDigestBelowItsLevel(t *testing.T) {
	var histories []uint64
	for _, digest := range []string{"", "unknown"} {
		table, r := fsmtest.NewTable(), onced.ReserveRequest{ID: testID("k"), Owner: "o", RouteDigest: digest}.WithDefaults()
		results, err := fsm.Apply(table, 1, &command.Entry{Version: fsm.RouteLevel - 1, StampMs: 1, Commands: []*command.Command{fsm.ReserveCommand(r)}})
		if err != nil || results[0].Outcome != fsm.OutcomeReserved {
			t.Fatalf("got %v, %v", results, err)
		}
		histories = append(histories, table.Meta().History)
	}
	if histories[0] != histories[1] {
		t.Error("the digest has changed the table")
	}
}

func TestEachLossOpensOneGap(t *testing.T) {
	table := fsmtest.NewTable()
	for i, c := range []struct {
		member string
		since  onced.Instant
	}{{"n1", 1}, {"n1", 1}, {"n2", 3}, {"n1", 3}} {
		report := fsm.RoutesCommand(&command.ChangeRoutes{LostKeysOf: c.member})
		if _, err := fsm.Apply(table, uint64(i+1), &command.Entry{Version: fsm.Version, StampMs: int64(i + 1), Commands: []*command.Command{report}}); err != nil {
			t.Fatal(err)
		}
		if gap := table.Meta().RouteList().Gap; gap.Cause != routelist.GapLostKeys || gap.Since != c.since {
			t.Errorf("after report %d: got %+v", i, gap)
		}
	}
}
