package cluster

import (
	"errors"
	"log/slog"
	"testing"

	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/store"
)

func TestRestartIsNoLostDisk(t *testing.T) {
	member := peer.NewServerID("n2")
	for _, serverID := range []string{member, peer.NewServerID("n2")} {
		mux := peer.NewMux(serverID, slog.New(slog.DiscardHandler))
		expect := func(stranger bool) {
			t.Helper()
			_, err := mux.Serve(t.Context(), "ours", pathState, nil)
			refused, _ := errors.AsType[*peer.StatusError](err)
			if got := strangerAt(member, refused); (got != "") != stranger {
				t.Errorf("%s after %q: got %q", member, err, got)
			}
		}
		lostDisk := serverID != member
		expect(lostDisk)
		mux.Handle(pathState, nil)
		expect(lostDisk)
		mux.SetClusterID("theirs")
		expect(true)
		mux.Close()
		expect(lostDisk)
	}
}

func TestGroupsEndWhenTheScanBegins(t *testing.T) {
	scan := unknownScan{now: 1000, routes: map[string]admin.UnknownKeys{}}
	for _, at := range []int64{999, 1000, 1001} {
		scan.add(store.ListRow{Row: &fsm.Row{Phase: fsm.PhaseUnknown, CreatedAt: 1, ReportedUnknownAt: at}})
	}
	if got := scan.groups.List(); len(got) != 1 || got[0].Count != 2 {
		t.Errorf("got %+v, want two keys", got)
	}
}
