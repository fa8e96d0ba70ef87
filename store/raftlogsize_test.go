package store

import (
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestLogSize(t *testing.T) {
	const kib = 1 << 10
	path := t.TempDir()
	d := mustOpen(t, path)
	mustSetTerm(t, d, 1)
	entries := slices.Concat(makeEntries(1, 1000, 1, kib-entryOverhead), makeEntries(1001, 1100, 1, 20*kib-entryOverhead))
	if err := d.Logs().StoreLogs(entries); err != nil { // 3,000 KiB
		t.Fatal(err)
	}
	check := func(when string, tolerance float64) {
		t.Helper()
		for _, tc := range []struct {
			what      string
			got, want int64
		}{
			{"bytes after 0", d.Logs().BytesAfter(0), 3000 * kib},
			{"bytes after 1,000", d.Logs().BytesAfter(1000), 2000 * kib},
			{"bytes after 1,050", d.Logs().BytesAfter(1050), 1000 * kib},
			{"bytes after 1,100", d.Logs().BytesAfter(1100), 0},
			{"bytes after 9,999", d.Logs().BytesAfter(9999), 0},
			{"trailing for 1,000 KiB", int64(d.Logs().TrailingFor(1000 * kib)), 50},
			{"trailing for 2,500 KiB", int64(d.Logs().TrailingFor(2500 * kib)), 600},
			{"trailing for everything", int64(d.Logs().TrailingFor(1 << 40)), 1100},
			{"trailing for nothing", int64(d.Logs().TrailingFor(0)), 0},
		} {
			slack := int64(tolerance*float64(tc.want)) + 1
			if tc.got < tc.want-slack || tc.got > tc.want+slack {
				t.Errorf("%s: %s = %d, expected about %d", when, tc.what, tc.got, tc.want)
			}
		}
	}
	check("exactly", 0.1)
	mustClose(t, d)
	d = mustOpen(t, path)
	check("after a restart", 0.1)
	if got := d.BytesSinceSnapshot(); got < 2700*kib || got > 3300*kib {
		t.Errorf("BytesSinceSnapshot = %d", got)
	}
	fill(t, d.Table(), 1, 1050)
	if _, err := take(d, 1050, 1); err != nil {
		t.Fatal(err)
	}
	if got := d.BytesSinceSnapshot(); got < 900*kib || got > 1100*kib {
		t.Errorf("BytesSinceSnapshot after a snapshot = %d", got)
	}
}

// TestLogSizeFollowsTheLog compares the estimate with the exact size during random appends and deletions.
func TestLogSizeFollowsTheLog(t *testing.T) {
	rng := rand.New(rand.NewPCG(3, 4))
	s := logSize{every: 1000}
	var sizes []int64 // of the entries, beginning with first
	first := uint64(1)
	for step := range 5000 {
		switch n := uint64(len(sizes)); {
		case n > 0 && rng.IntN(50) == 0:
			cut := 1 + rng.Uint64N(n)
			s.dropHead(first + cut - 1)
			sizes, first = sizes[cut:], first+cut
		case n > 0 && rng.IntN(50) == 0:
			cut := rng.Uint64N(n)
			s.dropTail(first + cut)
			sizes = sizes[:cut]
		default:
			size := 64 + rng.Int64N(200)
			s.add(first+n, size)
			sizes = append(sizes, size)
		}
		var want int64
		from := 0
		if len(sizes) > 0 {
			from = rng.IntN(len(sizes))
		}
		for _, size := range sizes[from:] {
			want += size
		}
		if got := s.after(first + uint64(from) - 1); got < want-1300 || got > want+1300 {
			t.Fatalf("step %d: %d bytes from entry %d of %d on, expected about %d", step, got, from, len(sizes), want)
		}
		if got := int64(s.trailing(want)); got < int64(len(sizes)-from)-20 || got > int64(len(sizes)-from)+20 {
			t.Fatalf("step %d: %d trailing entries for %d bytes, expected about %d", step, got, want, len(sizes)-from)
		}
	}
	s = logSize{every: 1}
	for i := uint64(1); i <= 5*maxMarks; i++ {
		s.add(i, 100)
	}
	if len(s.marks) > maxMarks || s.after(maxMarks) != 4*maxMarks*100 {
		t.Errorf("%d marks; %d bytes after the %dth entry", len(s.marks), s.after(maxMarks), maxMarks)
	}
}

func TestLogLength(t *testing.T) {
	if small, large := maxLogEntries(64<<20), maxLogEntries(64<<30); small != 1<<24 || large != 1<<30 {
		t.Errorf("the limits for caches of 64 MiB and 64 GiB are %d and %d entries", small, large)
	}
	d := mustOpenMem(t, vfs.NewMem())
	for i := range uint64(10) { // Each entry fills a segment.
		mustStore(t, d, makeEntries(i+1, i+1, 1, 60<<10))
	}
	if err := errors.Join(d.CheckLogLength(), d.Logs().checkLength(10, 100)); err != nil {
		t.Error(err)
	}
	if err := d.Logs().checkLength(9, 100); err == nil || !strings.Contains(err.Error(), "9 entries") {
		t.Errorf("got %v, want an error about the entries", err)
	}
	if err := d.Logs().checkLength(10, 16); err == nil || !strings.Contains(err.Error(), "16 files") {
		t.Errorf("got %v, want an error about the files", err)
	}
}
