package store

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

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
