package store

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/routelist"
)

func TestRoutesSurvive(t *testing.T) {
	path := t.TempDir()
	d, want := mustOpen(t, path), filled[fsm.Routes]()
	commit(t, d.Table(), 1, func(tx *Tx) { tx.PutMeta(fsm.Meta{RaisedLevel: fsm.RouteLevel, Routes: want}) })
	commit(t, d.Table(), 2, func(*Tx) {})
	successor := newCluster
	successor.Gap = routelist.GapRecover
	if _, err := d.CreateCluster(successor); err != nil {
		t.Fatal(err)
	}
	if err := d.Close(); err != nil {
		t.Fatal(err)
	}
	table := mustOpen(t, path).Table()
	if diff := cmp.Diff(&fsm.Routes{List: want.List, Losses: want.Losses, Gap: routelist.Gap{Cause: routelist.GapRecover}}, table.Meta().Routes); diff != "" {
		t.Error(diff)
	}
	if _, err := table.verify(noProgress{}); err != nil {
		t.Error(err)
	}
}
