package blob

import (
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"testing"
	"time"

	"github.com/onced/onced"
)

// hangingStore is a store whose calls do not return before the end of the test.
type hangingStore struct {
	Store
	calls chan struct{}
	end   chan struct{}
}

func (s hangingStore) Create(context.Context, Name) (Writer, error) {
	s.calls <- struct{}{}
	<-s.end
	return nil, context.Canceled
}

// TestHangingStore verifies that the number of goroutines is limited while a store hangs.
func TestHangingStore(t *testing.T) {
	s := hangingStore{calls: make(chan struct{}, 2*maxCalls), end: make(chan struct{})}
	c := NewClient(s, 1<<20, time.Microsecond)
	for range maxCalls + 10 {
		if _, err := c.UploadEncrypted(t.Context(), time.Now(), 1).Commit(); err == nil {
			t.Fatal("an upload to a hanging store succeeded")
		}
	}
	for range maxCalls {
		<-s.calls
	}
	if len(s.calls) > 0 {
		t.Errorf("%d calls are waiting for the store, want at most %d", maxCalls+len(s.calls), maxCalls)
	}
	close(s.end)
}

// TestPlainBlobIsRead reads a blob as the releases before 0.3.0 stored it.
func TestPlainBlobIsRead(t *testing.T) {
	const body = "not encrypted"
	dir, err := OpenDir(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	stored := Reference{Name: NewName(time.Now()), Length: int64(len(body)), Sum: sha256.Sum256([]byte(body))}
	w, err := dir.Create(t.Context(), stored.Name)
	if err != nil {
		t.Fatal(err)
	}
	_, err = io.WriteString(w, body)
	if err := errors.Join(err, w.Commit(t.Context())); err != nil {
		t.Fatal(err)
	}
	ref, _ := Unseal(nil, onced.ID{}, stored.Seal(nil, onced.ID{}))
	content, err := NewClient(dir, 1<<20, time.Minute).OpenVerified(t.Context(), ref)
	if err != nil {
		t.Fatal(err)
	}
	defer content.Close()
	if got, err := io.ReadAll(content); string(got) != body {
		t.Errorf("got %q, %v", got, err)
	}
}
