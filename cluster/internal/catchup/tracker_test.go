package catchup

import (
	"errors"
	"io"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/lab/testenv"
	"github.com/onced/onced/store"
)

// configWithLog returns a Config for term 1 whose log has entries of the given sizes.
func configWithLog(t *testing.T, sizes ...int) (Config, []*raft.Log) {
	t.Helper()
	dir, err := store.Open(t.TempDir(), store.Options{Fatal: func(err error) { t.Error(err) }})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { dir.Close() })
	var entries []*raft.Log
	for i, size := range sizes {
		entries = append(entries, &raft.Log{Index: uint64(i + 1), Term: 1, Data: make([]byte, size)})
	}
	if err := dir.Logs().StoreLogs(entries); err != nil {
		t.Fatal(err)
	}
	return Config{
		Name: "n1", Dir: dir, Log: slog.New(slog.DiscardHandler), Term: func() uint64 { return 1 },
		Describe: func(raft.Server) admin.MemberInfo { return admin.MemberInfo{} }, Stuck: func() bool { return false },
	}, entries
}

func TestResize(t *testing.T) {
	cfg, log := configWithLog(t, append(make([]int, 2000), 900<<10, 900<<10, 900<<10, 3<<20, 0)...)
	for name, tc := range map[string]struct {
		from, to int // positions in log
		commit   uint64
		want     int
	}{
		"heartbeat":              {0, 0, 2005, 0},
		"up to date":             {10, 12, 10, 2},
		"up to the commit index": {0, 8, 100, 100},
		"many small entries":     {0, 8, 2005, maxMessageEntries},
		"up to the size":         {1990, 1998, 2005, 12},
		"too large":              {2000, 2005, 2005, 2},
		"one very large entry":   {2003, 2005, 2005, 1},
	} {
		request := &raft.AppendEntriesRequest{LeaderCommitIndex: tc.commit, Entries: log[tc.from:tc.to]}
		NewTracker(t.Context(), cfg).resize(request)
		if len(request.Entries) != tc.want {
			t.Errorf("%s: got %d entries, want %d", name, len(request.Entries), tc.want)
		}
		for i, entry := range request.Entries {
			if entry.Index != uint64(tc.from+i+1) {
				t.Fatalf("%s: entry %d has the index %d", name, i, entry.Index)
			}
		}
	}
}

// TestConflictsAreDeleted verifies that the log keeps entries from a compaction, but never ones that Raft replaces.
func TestConflictsAreDeleted(t *testing.T) {
	cfg, _ := configWithLog(t, make([]int, 100)...)
	tracker := NewTracker(t.Context(), cfg)
	tracker.Keep(Needs{"n2": 20, "n3": 30})
	logs := tracker.Logs(cfg.Dir.Logs())
	for _, step := range [][4]uint64{{1, 50, 20, 100}, {20, 60, 20, 100}, {90, 100, 20, 89}, {20, 89, 0, 0}} {
		err := logs.DeleteRange(step[0], step[1])
		first, _ := logs.FirstIndex()
		if last, _ := logs.LastIndex(); err != nil || first != step[2] || last != step[3] {
			t.Errorf("after deleting %d to %d, the log has %d to %d: %v", step[0], step[1], first, last, err)
		}
	}
}

func TestReserve(t *testing.T) {
	const mib, gib = 1 << 20, 1 << 30
	for _, tc := range []struct{ total, free, want uint64 }{
		{1000 * gib, 500 * gib, 100 * gib}, {1000 * gib, 40 * gib, 30 * gib}, {8 * gib, 4 * gib, gib},
		{8 * gib, 300 * mib, 278 * mib}, {8 * gib, 100 * mib, 75 * mib},
	} {
		if got := reserveOf(store.Space{Total: tc.total, Free: tc.free, Min: 256 * mib}); got != tc.want {
			t.Errorf("%+v: got %d", tc, got)
		}
	}
}

// breaking is a transport whose copies fail after the first byte.
type breaking struct {
	Transport
	copies *int
}

func (b breaking) InstallSnapshot(_ raft.ServerID, _ raft.ServerAddress, _ *raft.InstallSnapshotRequest, _ *raft.InstallSnapshotResponse, data io.Reader) error {
	*b.copies++
	_, err := data.Read(make([]byte, 1))
	return errors.Join(err, errors.New("connection reset"))
}

// TestPauses repeats a copy that always fails.
func TestPauses(t *testing.T) {
	cfg, _ := configWithLog(t)
	testenv.InVirtualTime(t, func(t *testing.T) {
		copies, stuck := 0, false
		cfg.Stuck = func() bool { return stuck }
		transport := NewTracker(t.Context(), cfg).Transport(breaking{copies: &copies})
		repeat := func(d time.Duration, want int) {
			t.Helper()
			copies = 0
			for range d / time.Second {
				_ = transport.InstallSnapshot("n2", "", &raft.InstallSnapshotRequest{Term: 1, Size: 2}, new(raft.InstallSnapshotResponse), strings.NewReader("ab"))
				time.Sleep(time.Second)
			}
			if copies != want {
				t.Errorf("%d copies have begun in %s, want %d", copies, d, want)
			}
		}
		repeat(time.Minute, 6) // after 0, 1, 3, 7, 15, and 31 seconds
		repeat(2*time.Hour, 7)
		repeat(5*time.Hour, 5)
		stuck = true
		repeat(3*time.Second, 3)
	})
}
