package blob

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/internal/s3"
	"github.com/onced/onced/lab/s3test"
)

// openS3 returns a Store in the bucket of a fake server.
func openS3(t *testing.T, s *s3test.Server) *S3 {
	t.Helper()
	t.Setenv("TMPDIR", t.TempDir())
	st, err := OpenS3(s.Config)
	if err != nil {
		t.Fatal(err)
	}
	return st
}

func TestS3(t *testing.T) {
	s := s3test.New(t)
	testStore(t, openS3(t, s), 2*partSize+5)
	if len(s.Objects) != 0 || len(s.Parts) != 0 {
		t.Errorf("%d objects and %d uploads are left", len(s.Objects), len(s.Parts))
	}
	for _, verb := range []string{"put", "part", "get", "list", "delete"} {
		if s.Verbs[verb] == 0 {
			t.Errorf("the server received no %s request", verb)
		}
	}
	if left, err := os.ReadDir(os.TempDir()); err != nil || len(left) != 0 {
		t.Errorf("temporary files are left: %v (error: %v)", left, err)
	}
}

func TestS3InvalidKey(t *testing.T) {
	s := s3test.New(t)
	s.T = new(testing.T) // the server reports the invalid signature
	s.Config.SecretKeyFile = s.Config.AccessKeyFile
	st := openS3(t, s)
	w, err := st.Create(t.Context(), NewName(time.Now()))
	if err != nil {
		t.Fatal(err)
	}
	if err := w.Commit(t.Context()); err == nil {
		t.Fatal("got no error")
	}
}

// TestS3Errors verifies that the errors of a failing store are not mistaken for missing blobs.
func TestS3Errors(t *testing.T) {
	s := s3test.New(t)
	st := openS3(t, s)
	n := NewName(time.Now().Add(-2 * time.Hour))
	put(t, st, n, []byte("x"))
	s.Fail = func(*http.Request) int { return http.StatusForbidden }
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	if _, err := st.Open(ctx, n); err == nil || errors.Is(err, ErrNotFound) {
		t.Errorf("opening: got error %v", err)
	}
	if _, err := st.Sweep(ctx, time.Now()); err == nil {
		t.Error("sweeping: got no error")
	}
	w, err := st.Create(ctx, n)
	if err != nil {
		t.Fatal(err)
	}
	w.Write([]byte("x"))
	if err := w.Commit(ctx); err == nil {
		t.Error("committing: got no error")
	}
	s.Fail = func(r *http.Request) int {
		if r.Method == "DELETE" {
			return http.StatusForbidden
		}
		return 0
	}
	if n, err := st.Sweep(ctx, time.Now()); n != 0 || err == nil {
		t.Errorf("sweeping: got %d and error %v", n, err)
	}
}

// TestS3SweepIgnoresOtherObjects verifies that Sweep deletes only blobs.
func TestS3SweepIgnoresOtherObjects(t *testing.T) {
	s := s3test.New(t)
	st := openS3(t, s)
	for _, name := range []string{"2001010101/" + strings.Repeat("a", 64), "onced/README", "onced/2001010101/notes", "onced/2001010101x/" + strings.Repeat("a", 64), "onced/2001010101"} {
		s.Objects[name] = []byte("other")
	}
	due := Name("2001010101/" + strings.Repeat("b", 64))
	put(t, st, due, []byte("due"))
	if n, err := st.Sweep(t.Context(), time.Now()); n != 1 || err != nil {
		t.Fatalf("got %d and error %v, want 1", n, err)
	}
	expectBlob(t, st, due, nil)
	if len(s.Objects) != 5 {
		t.Fatalf("%d objects are left, want 5", len(s.Objects))
	}
}

func TestS3RetriesAfterOverload(t *testing.T) {
	s := s3test.New(t)
	st := openS3(t, s)
	failed := false
	s.Fail = func(r *http.Request) int {
		if r.Method == "PUT" && !failed {
			failed = true
			return http.StatusServiceUnavailable
		}
		return 0
	}
	n, body := NewName(time.Now()), bytes.Repeat([]byte("again\n"), 50_000)
	put(t, st, n, body)
	expectBlob(t, st, n, body)
	if !failed {
		t.Fatal("the server did not fail")
	}
}

func TestS3DoesNotHoldBlobInMemory(t *testing.T) {
	s3test.WantStreaming(t, func(t *testing.T, c s3.Config, zeros io.Reader, _ int64) error {
		w, err := openS3(t, &s3test.Server{Config: c}).Create(t.Context(), NewName(time.Now()))
		if err != nil {
			return err
		}
		_, err = io.Copy(w, zeros)
		return errors.Join(err, w.Commit(t.Context()))
	})
}

func TestS3CanceledUploadLeavesNoParts(t *testing.T) {
	s := s3test.New(t)
	ctx, cancel := context.WithCancel(t.Context())
	s.Fail = func(*http.Request) int {
		if s.Verbs["part"] > 0 {
			cancel()
		}
		return 0
	}
	w, err := openS3(t, s).Create(ctx, NewName(time.Now()))
	if err != nil {
		t.Fatal(err)
	}
	w.Write(make([]byte, partSize+1))
	if err := w.Commit(ctx); err == nil || s.Uploads() != 0 {
		t.Errorf("got the error %v, and %d uploads are left", err, s.Uploads())
	}
}
