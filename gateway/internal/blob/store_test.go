package blob

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// put writes a blob in several pieces and commits it.
func put(t *testing.T, s Store, n Name, body []byte) {
	t.Helper()
	w, err := s.Create(t.Context(), n)
	if err != nil {
		t.Fatal(err)
	}
	for piece := range slices.Chunk(body, 30_000) {
		if _, err := w.Write(piece); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Commit(t.Context()); err != nil {
		t.Fatal(err)
	}
	w.Abort() // has no effect
}

// expectBlob fails the test unless the blob has this body. It reads the body twice, like a replay. A nil body
// means that the blob does not exist.
func expectBlob(t *testing.T, s Store, n Name, body []byte) {
	t.Helper()
	r, err := s.Open(t.Context(), n)
	if body == nil {
		if !errors.Is(err, ErrNotFound) {
			t.Fatalf("opening %s: got error %v, want ErrNotFound", n, err)
		}
		return
	}
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	for range 2 {
		got, err := io.ReadAll(r)
		if err != nil || !bytes.Equal(got, body) {
			t.Fatalf("reading %s: got %d bytes and error %v, want %d bytes", n, len(got), err, len(body))
		}
		if offset, err := r.Seek(0, io.SeekStart); offset != 0 || err != nil {
			t.Fatalf("seeking to the start: got offset %d and error %v", offset, err)
		}
	}
}

// testStore verifies that an empty store implements the interface correctly. largest is the size of the largest
// blob.
func testStore(t *testing.T, s Store, largest int) {
	ctx := context.Background()
	now := time.Now()
	n := NewName(now.Add(time.Hour))
	expectBlob(t, s, n, nil)
	if count, err := s.Sweep(ctx, now); count != 0 || err != nil {
		t.Fatalf("sweeping an empty store: got %d and error %v", count, err)
	}

	w, err := s.Create(ctx, n)
	if err != nil {
		t.Fatal(err)
	}
	io.WriteString(w, "incomplete")
	expectBlob(t, s, n, nil)
	w.Abort()
	w.Abort()
	expectBlob(t, s, n, nil)

	for _, body := range [][]byte{{}, []byte("a"), bytes.Repeat([]byte("line\n"), 1000), bytes.Repeat([]byte{'x', '\n', 0}, largest/3)} {
		n := NewName(now.Add(time.Hour))
		put(t, s, n, body)
		expectBlob(t, s, n, body)
	}
	if _, err := s.Sweep(ctx, now.Add(3*time.Hour)); err != nil {
		t.Fatal(err)
	}
	testSweep(t, s, now)
}

// testSweep verifies that several gateways can sweep a store at the same time.
func testSweep(t *testing.T, s Store, now time.Time) {
	var due []Name
	for i := range 20 {
		due = append(due, NewName(now.Add(-time.Duration(i+2)*time.Hour)))
		put(t, s, due[i], []byte("due"))
	}
	current := NewName(now)
	put(t, s, current, []byte("current"))
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() {
			if _, err := s.Sweep(context.Background(), now); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	for _, n := range due {
		expectBlob(t, s, n, nil)
	}
	expectBlob(t, s, current, []byte("current"))
	if count, err := s.Sweep(context.Background(), now.Add(time.Hour+time.Second)); count != 1 || err != nil {
		t.Fatalf("the last sweep: got %d and error %v, want 1", count, err)
	}
	expectBlob(t, s, current, nil)
}

func TestNames(t *testing.T) {
	due := time.Date(2026, 12, 1, 15, 0, 1, 0, time.UTC)
	n := NewName(due)
	if !strings.HasPrefix(string(n), "2026120116/") || n == NewName(due) {
		t.Fatalf("the name is %s", n)
	}
	if got, err := ParseName(string(n)); got != n || err != nil {
		t.Fatalf("parsing %s: got %s and error %v", n, got, err)
	}
	if exact := NewName(due.Truncate(time.Hour)); exact.Hour() != "2026120115" {
		t.Fatalf("the name for a full hour is %s", exact)
	}
	id := strings.Repeat("a", 64)
	for _, invalid := range []string{
		"", "2026120116", "../../etc/passwd", "2026120116/../" + id, "2026120116/" + id + "/..", "2026120116/" + strings.ToUpper(id),
		"2026129916/" + id, "2026120116\\" + id, "2026120116/" + id + "\n",
	} {
		if _, err := ParseName(invalid); err == nil {
			t.Errorf("parsing %q: got no error", invalid)
		}
	}
}
