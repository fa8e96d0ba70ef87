package blob

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func openDir(t *testing.T, path string) *Dir {
	t.Helper()
	d, err := OpenDir(path)
	if err != nil {
		t.Fatal(err)
	}
	return d
}

func TestDir(t *testing.T) {
	path := filepath.Join(t.TempDir(), "deep", "blobs")
	testStore(t, openDir(t, path), 3<<20)
	if files, err := filepath.Glob(filepath.Join(path, "*", "*")); err != nil || len(files) != 0 {
		t.Fatalf("files are left: %v (error: %v)", files, err)
	}
}

// TestDirPermissions verifies that other users of the machine cannot read the responses.
func TestDirPermissions(t *testing.T) {
	path := filepath.Join(t.TempDir(), "blobs")
	put(t, openDir(t, path), NewName(time.Now()), []byte("secret"))
	err := filepath.WalkDir(path, func(p string, e os.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if info, err := e.Info(); err != nil || info.Mode().Perm()&0o077 != 0 {
			t.Errorf("%s has mode %v (error: %v)", p, info.Mode(), err)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestOpenDirFails(t *testing.T) {
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := OpenDir(filepath.Join(file, "blobs")); err == nil {
		t.Fatal("got no error for a directory below a file")
	}
}

// TestDirSweepIgnoresOtherFiles also verifies that Sweep deletes incomplete blobs only after a long time.
func TestDirSweepIgnoresOtherFiles(t *testing.T) {
	path := t.TempDir()
	d := openDir(t, path)
	for name, age := range map[string]time.Duration{"README": 1000 * time.Hour, "tmp/blob-old": 49 * time.Hour, "tmp/blob-new": 47 * time.Hour} {
		p := filepath.Join(path, name)
		if err := os.WriteFile(p, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Chtimes(p, time.Time{}, time.Now().Add(-age)); err != nil {
			t.Fatal(err)
		}
	}
	for _, folder := range []string{"2001", "2001010199", "20010101xx"} {
		if err := os.Mkdir(filepath.Join(path, folder), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	if n, err := d.Sweep(context.Background(), time.Now()); n != 0 || err != nil {
		t.Fatalf("got %d and error %v, want 0", n, err)
	}
	for name, want := range map[string]bool{"README": true, "tmp/blob-old": false, "tmp/blob-new": true, "2001": true, "2001010199": true, "20010101xx": true} {
		if _, err := os.Stat(filepath.Join(path, name)); (err == nil) != want {
			t.Errorf("%s exists: %v, want %v", name, !want, want)
		}
	}
}

func TestDirCommitFails(t *testing.T) {
	path := t.TempDir()
	d, n := openDir(t, path), NewName(time.Now())
	w, err := d.Create(t.Context(), n)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(path, n.Hour()), nil, 0o600); err != nil { // in the place of the folder
		t.Fatal(err)
	}
	if err := w.Commit(t.Context()); err == nil {
		t.Fatal("got no error")
	}
	if files, _ := os.ReadDir(filepath.Join(path, "tmp")); len(files) != 0 {
		t.Fatalf("files are left: %v", files)
	}
}
