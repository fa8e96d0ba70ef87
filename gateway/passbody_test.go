package gateway

import (
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// lastDeadline remembers the last read deadline.
type lastDeadline struct {
	http.ResponseWriter
	deadline time.Time
}

func (w *lastDeadline) SetReadDeadline(deadline time.Time) error {
	w.deadline = deadline
	return nil
}

// readerFunc is a function that implements io.Reader.
type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

// TestResponseBeginsDuringRead verifies that no deadline remains if a read starts just as the response begins. A leftover
// deadline would end a bidirectional stream.
func TestResponseBeginsDuringRead(t *testing.T) {
	for round := range 1000 {
		w := &lastDeadline{}
		body := &passBody{rc: http.NewResponseController(w), limit: minPassIdle, stream: new(streamSigns)}
		var responded atomic.Bool
		var response sync.WaitGroup
		body.ReadCloser = io.NopCloser(readerFunc(func([]byte) (int, error) {
			if responded.Load() {
				return 0, io.EOF
			}
			return 1, nil
		}))
		response.Go(func() {
			body.removeLimit()
			responded.Store(true)
		})
		if _, err := io.Copy(io.Discard, body); err != nil {
			t.Fatal(err)
		}
		response.Wait()
		if !w.deadline.IsZero() {
			t.Fatalf("round %d: the body still has a deadline", round)
		}
	}
}
