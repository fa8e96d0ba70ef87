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
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	"github.com/onced/onced/lab/testenv"
)

// TestVoteIsOneStep covers raft#661: a vote's term and its candidate become durable together.
func TestVoteIsOneStep(t *testing.T) {
	path := t.TempDir()
	d := mustOpen(t, path)
	vote := func() string {
		term, err1 := d.Stable().GetUint64([]byte("LastVoteTerm"))
		candidate, err2 := d.Stable().Get([]byte("LastVoteCand"))
		return fmt.Sprint(term, " ", string(candidate), " ", err1, " ", err2)
	}
	expect := func(want string) {
		t.Helper()
		if got := vote(); got != want {
			t.Errorf("the vote is %q, expected %q", got, want)
		}
	}
	set := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	restart := func() { mustClose(t, d); d = mustOpen(t, path) }

	expect("0  not found not found") // the text that raft compares with
	set(d.Stable().SetUint64([]byte("LastVoteTerm"), 1))
	restart() // between the two
	expect("0  not found not found")
	set(d.Stable().SetUint64([]byte("LastVoteTerm"), 2), d.Stable().Set([]byte("LastVoteCand"), []byte("a")))
	expect("2 a <nil> <nil>")
	restart()
	expect("2 a <nil> <nil>")
	set(d.Stable().SetUint64([]byte("LastVoteTerm"), 3), d.Stable().SetUint64([]byte("CurrentTerm"), 3))
	restart()
	expect("2 a <nil> <nil>")
	set(d.Stable().Set([]byte("LastVoteCand"), []byte("b"))) // without a term of its own
	expect("2 b <nil> <nil>")
	if term, err := d.Stable().GetUint64([]byte("CurrentTerm")); term != 3 || err != nil {
		t.Errorf("CurrentTerm = %d, %v", term, err)
	}
	if _, err := d.Stable().GetUint64([]byte("LastVoteCand")); !errors.Is(err, ErrDamaged) {
		t.Errorf("a value of one byte as a number: %v", err)
	}
}

// newVote creates a stable.db with a term and a vote, and returns its path and content.
func newVote(t *testing.T) (path string, raw []byte) {
	t.Helper()
	s, path := newStable(t)
	err := errors.Join(s.SetUint64([]byte(currentTermKey), 7), s.SetUint64([]byte(voteTermKey), 7), s.Set([]byte(voteCandidate), []byte("n2")), s.close())
	if err != nil {
		t.Fatal(err)
	}
	return path, mustRead(t, path)
}

// newStable creates a store in a new directory.
func newStable(t *testing.T) (*StableStore, string) {
	t.Helper()
	f := newFiles(vfs.Default, t.TempDir(), newGuard(time.Minute, noFatal(t)))
	if err := f.makeDir(raftDir); err != nil {
		t.Fatal(err)
	}
	s, err := openStable(f)
	if err != nil {
		t.Fatal(err)
	}
	return s, f.path(stableFile)
}

func reopenStable(t *testing.T, path string) (*StableStore, error) {
	s := &StableStore{guard: newGuard(time.Minute, noFatal(t))}
	return s, s.open(path)
}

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
		if testing.Short() && refused >= 100 {
			break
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

// TestDamagedMetaPageIsRefused damages a meta page. On its own, bbolt would return to the state before the last
// commit.
func TestDamagedMetaPageIsRefused(t *testing.T) {
	path, raw := newVote(t)
	for n := range 2 {
		changed := slices.Clone(raw)
		changed[n*os.Getpagesize()+36] ^= 4
		if err := os.WriteFile(path, changed, 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := reopenStable(t, path); !errors.Is(err, ErrDamaged) || !strings.Contains(err.Error(), "meta page") {
			t.Errorf("with meta page %d changed: %v", n+1, err)
		}
	}
}

// seeds is the number of random sequences that TestStablePowerLoss runs. Each has its seed in its name.
var seeds = flag.Uint64("power-loss-seeds", 2, "number of random sequences of commits, each with power losses")

// boltCommit is a bbolt file before and after a commit. bbolt writes the changed pages, syncs, writes one meta page,
// and syncs again.
type boltCommit struct{ before, after []byte }

// crash returns the file as a power loss during the commit may leave it, with any of the sectors that were not synced.
// If only pages were written, the commit has no effect; if the meta page was written too (withMeta), it may have.
func (c boltCommit) crash(rng *rand.Rand) (file []byte, withMeta bool) {
	const sector = 512
	file = slices.Clone(c.before)
	if len(c.after) > len(file) && rng.IntN(4) > 0 { // it grew
		file = append(file, make([]byte, len(c.after)-len(file))...)
	}
	metas := 2 * os.Getpagesize()
	withMeta = rng.IntN(3) == 0
	share := rng.IntN(101)
	for at := 0; at+sector <= len(c.after); at += sector {
		switch {
		case withMeta && at >= metas: // synced
		case at < metas && !withMeta, rng.IntN(100) >= share:
			continue
		}
		if need := at + sector; need > len(file) {
			file = append(file, make([]byte, need-len(file))...)
		}
		copy(file[at:], c.after[at:at+sector])
	}
	return file, withMeta
}

func mustRead(t *testing.T, path string) []byte {
	t.Helper()
	raw, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return raw
}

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
