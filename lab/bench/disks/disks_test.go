package disks

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

func TestParseStat(t *testing.T) {
	got, err := parseStat("  1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17\n")
	if want := (Counts{Flushes: 16, Written: 7 * 512}); got != want || err != nil {
		t.Errorf("got %+v, %v, want %+v", got, err, want)
	}
	if _, err := parseStat("1 2 3 4 5 6 7 8 9 10 11 12 13 14 15\n"); err == nil {
		t.Error("a file without flushes was accepted")
	}
}

func TestFillHolesKeepsData(t *testing.T) {
	image, err := os.Create(filepath.Join(t.TempDir(), "image"))
	if err != nil {
		t.Fatal(err)
	}
	defer image.Close()
	const size = 8 << 20
	want := make([]byte, size)
	if err := image.Truncate(size); err != nil {
		t.Fatal(err)
	}
	for _, offset := range []int64{1 << 20, 7 << 20} {
		copy(want[offset:], "data")
		if _, err := image.WriteAt([]byte("data"), offset); err != nil {
			t.Fatal(err)
		}
	}
	if err := fillHoles(image); err != nil {
		t.Fatal(err)
	}
	if hole, err := image.Seek(0, unix.SEEK_HOLE); hole != size || err != nil {
		t.Errorf("the first hole is at %d, %v, want the end", hole, err)
	}
	if got, err := os.ReadFile(image.Name()); !bytes.Equal(got, want) || err != nil {
		t.Errorf("the content has changed: %v", err)
	}
}
