//go:build linux

package cluster

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/onced/onced/fsm/replicas"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/logs"
)

// TestOnlyCausedIncidentsAreJustified reports an incident again after its fault, as a restarted node can, and then another one.
func TestOnlyCausedIncidentsAreJustified(t *testing.T) {
	c := &Cluster{}
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	for seat := range Size {
		c.seats[seat] = endedNode()
		c.seats[seat].Log = log.Name()
	}
	board := logs.NewFindings(slog.New(slog.NewTextHandler(log, nil)))
	report := func(i replicas.Incident, wantAlarms int) {
		t.Helper()
		board.Set(admin.FindingTablesDiffer, i.Finding())
		board.Set(admin.FindingTablesDiffer, "")
		if alarms := c.FalseAlarms(); len(alarms) != wantAlarms {
			t.Errorf("%+v: got the alarms %q, want %d", i, alarms, wantAlarms)
		}
	}
	caused := replicas.Incident{Since: 1_700_000_000_000, Until: 1_700_000_002_000, Outvoted: []string{"n1"}}
	c.Incidents.Expect()
	report(replicas.Incident{Since: caused.Since, Undecided: true}, 0)
	if err := c.Incidents.Identify(caused.Finding()); err != nil {
		t.Fatal(err)
	}
	report(caused, 0)
	report(replicas.Incident{Since: caused.Until, Until: caused.Until, Outvoted: caused.Outvoted}, Size)
}

func TestOnlyUnreadableRowsAreFileDamage(t *testing.T) {
	c := &Cluster{}
	for seat, name := range []string{"n1", "n2", "n3"} {
		c.seats[seat] = endedNode()
		c.seats[seat].Name = name
	}
	c.seats[0].hasDamagedTable.Store(true)
	for holds, want := range map[[Size]string]bool{
		{"unreadable 0", "in_progress 1", "unknown 1"}: true,
		{"unreadable 0", "completed 1", "missing"}:     false,
		{"missing", "completed 1", "completed 1"}:      false,
		{"completed 2", "completed 1", "completed 1"}:  false,
		{"completed 1", "unreadable 0", "completed 1"}: false,
	} {
		d := replicas.Difference{Holds: map[string]string{"n1": holds[0], "n2": holds[1], "n3": holds[2]}}
		if got := c.isFileDamage(d); got != want {
			t.Errorf("%q: got %t", holds, got)
		}
	}
}
