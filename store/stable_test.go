package store

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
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

func openMark(t testing.TB, path, clusterID string) *CommitMark {
	t.Helper()
	d := &Dir{files: files{FS: vfs.Default, root: path}, identity: &Identity{ClusterID: clusterID}}
	mark, err := d.OpenCommitMark()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { mark.Close() })
	return mark
}

func TestCommitMark(t *testing.T) {
	path := t.TempDir()
	if err := openMark(t, path, "a").Set(70, 3); err != nil {
		t.Fatal(err)
	}
	if index, term := openMark(t, path, "a").Get(); index != 70 || term != 3 {
		t.Errorf("got entry %d of term %d", index, term)
	}
	if index, _ := openMark(t, path, "b").Get(); index != 0 {
		t.Errorf("another cluster reads entry %d", index)
	}
	file := filepath.Join(path, commitMarkFile)
	intact, _ := os.ReadFile(file)
	for i := range intact {
		changed := slices.Clone(intact)
		changed[i] ^= 1
		for _, damaged := range [][]byte{intact[:i], changed} {
			if err := os.WriteFile(file, damaged, 0o600); err != nil {
				t.Fatal(err)
			}
			if index, _ := openMark(t, path, "a").Get(); index != 0 {
				t.Errorf("%x reads as entry %d", damaged, index)
			}
		}
	}
}

// BenchmarkCommitMark measures what the mark adds to each batch of applied entries.
func BenchmarkCommitMark(b *testing.B) {
	mark := openMark(b, b.TempDir(), "0123456789abcdef0123456789abcdef")
	for index := uint64(1); b.Loop(); index++ {
		if err := mark.Set(index, 2); err != nil {
			b.Fatal(err)
		}
	}
}
