package cluster

import (
	"errors"
	"log/slog"
	"testing"

	"github.com/onced/onced/cluster/peer"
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
