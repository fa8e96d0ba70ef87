//go:build exhaustive

package store

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	"github.com/onced/onced/lab/testenv"
)

// TestSystemErrorIsNotDamage lets the operations of Open fail in turn, and then opens the directory again. It takes
// every fifth one, with changing errors.
func TestSystemErrorIsNotDamage(t *testing.T) { testSystemErrorIsNotDamage(t, false) }

// TestChangedByteIsRefused changes each byte of a segment. Only the last append may be lost.
func TestChangedByteIsRefused(t *testing.T) {
	t.Parallel()
	for name, sizes := range map[string][]int{"one block": {100, 60, 100}, "several blocks": slices.Repeat([]int{150, 200, 250}, 60)} {
		t.Run(name, func(t *testing.T) {
			image, ends, entries := makeSegment(t, sizes...)
			segment := newestSegment(image)
			previous, end := ends[len(ends)-2], ends[len(ends)-1]
			step := max(1, end/250)
			for at := 0; at < end; at += step {
				for _, flip := range []byte{1, 1 << (at % 8)} {
					changed := slices.Clone(image[segment])
					changed[at] ^= flip
					l, err := openImage(t, image, segment, changed)
					switch {
					case err != nil && (at >= previous || !errors.Is(err, ErrDamaged) || strings.Contains(err.Error(), "\n")):
						t.Errorf("byte %d of %d changed: %v", at, end, err)
					case err == nil && l.bounds.next == uint64(len(entries)+1): // it means nothing
						checkLog(t, l.LogStore, entries)
					case err == nil && at < previous:
						t.Errorf("byte %d of %d changed: the log ends at %d", at, end, l.bounds.next-1)
					case err == nil:
						checkLog(t, l.LogStore, entries[:len(entries)-2])
					}
					if err == nil {
						l.mustClose()
					} else if _, err := openAgain(l); err == nil {
						t.Fatalf("byte %d changed: the second open succeeds", at)
					}
				}
			}
		})
	}
}

func openAgain(l *testLog) (*testLog, error) { return l, l.open() }

var votes = map[string]string{currentTermKey: "\x00\x00\x00\x00\x00\x00\x00\x07", voteTermKey: "\x00\x00\x00\x00\x00\x00\x00\x07", voteCandidate: "n2"}

// TestChangedVoteIsRefused changes one bit of each byte that is in use. The file must be refused or have the same
// term and vote.
func TestChangedVoteIsRefused(t *testing.T) {
	t.Parallel()
	if testenv.HasRaceDetector() {
		testenv.NotInThisRun(t, "the race detector ends the process when bbolt reads a damaged page")
	}
	path, raw := newVote(t)
	refused := 0
	for at, b := range raw {
		if b == 0 && at%16 > 0 { // most of the file is empty
			continue
		}
		changed := slices.Clone(raw)
		changed[at] ^= 1 << (at % 8)
		// As another file: bbolt does not release its lock when it panics.
		if err := errors.Join(os.Remove(path), os.WriteFile(path, changed, 0o600)); err != nil {
			t.Fatal(err)
		}
		s, err := reopenStable(t, path)
		if err == nil {
			if got := stableValues(s); !maps.Equal(got, votes) {
				t.Errorf("byte %d changed: the values are %q", at, got)
			}
			if err := s.close(); err != nil {
				t.Fatal(err)
			}
			continue
		}
		refused++
		err = explain(path, "", err) // as Open does
		if !strings.Contains(err.Error(), path) || strings.Contains(err.Error(), "\n") || !strings.Contains(err.Error(), "--replace") {
			t.Errorf("byte %d changed: %v: expected one line that says what to do", at, err)
		}
	}
	if refused < 100 {
		t.Errorf("only %d files were refused", refused)
	}
}

// seeds is the number of random sequences that TestStablePowerLoss runs. Each has its seed in its name.
var seeds = flag.Uint64("power-loss-seeds", 2, "number of random sequences of commits, each with power losses")

// TestStablePowerLoss simulates a power loss in each commit of a sequence of terms, votes, and restarts. No
// acknowledged term or vote may be lost, and no vote may be incomplete.
func TestStablePowerLoss(t *testing.T) {
	t.Parallel()
	for seed := range *seeds {
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) { testStablePowerLoss(t, rand.New(rand.NewPCG(seed, 21))) })
	}
}

func testStablePowerLoss(t *testing.T, rng *rand.Rand) {
	s, path := newStable(t)
	acked := stableValues(s)
	// commit runs one transaction, and opens what power losses during it may leave.
	commit := func(name string, write func() error) {
		t.Helper()
		c := boltCommit{before: mustRead(t, path)}
		if err := write(); err != nil {
			t.Fatal(err)
		}
		c.after = mustRead(t, path)
		now := stableValues(s)
		for range 3 {
			file, withMeta := c.crash(rng)
			crashed := filepath.Join(t.TempDir(), "stable.db")
			if err := os.WriteFile(crashed, file, 0o600); err != nil {
				t.Fatal(err)
			}
			after, err := reopenStable(t, crashed)
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			if got := stableValues(after); !maps.Equal(got, acked) && !(withMeta && maps.Equal(got, now)) {
				t.Fatalf("%s, with the meta page: %v: the values are %q, expected %q or %q", name, withMeta, got, acked, now)
			}
			if err := errors.Join(after.SetUint64([]byte(currentTermKey), 1<<40), after.close(), os.Remove(crashed)); err != nil {
				t.Fatal(err)
			}
		}
		acked = now
	}
	for term := range uint64(80) {
		if rng.IntN(12) == 0 { // opening the file commits two transactions
			if err := s.close(); err != nil {
				t.Fatal(err)
			}
			commit("opening", func() error {
				b, err := raftboltdb.NewBoltStore(path)
				return errors.Join(err, b.Close())
			})
			var err error
			if s, err = reopenStable(t, path); err != nil {
				t.Fatal(err)
			}
			commit("writing the same values", func() error { return s.write(s.values) })
		}
		if rng.IntN(2) == 0 {
			commit("a term", func() error { return s.SetUint64([]byte(currentTermKey), term) })
			continue
		}
		candidate := bytes.Repeat([]byte{'a' + byte(term%26)}, 1+rng.IntN(40))
		if err := s.SetUint64([]byte(voteTermKey), term); err != nil {
			t.Fatal(err)
		}
		commit("a vote", func() error { return s.Set([]byte(voteCandidate), candidate) })
	}
	if err := s.close(); err != nil {
		t.Fatal(err)
	}
}

func stableValues(s *StableStore) map[string]string {
	values := map[string]string{}
	for k, v := range s.values {
		values[k] = string(v)
	}
	return values
}
