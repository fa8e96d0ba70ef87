package logs

import (
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/lab/testenv"
)

// lockedText collects what a timer's goroutine writes.
type lockedText struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *lockedText) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *lockedText) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// TestFlood verifies that refusals are limited and counted, and that they do not displace other lines.
func TestFlood(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		var out lockedText
		l := NewAudit(slog.New(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: slog.LevelError})))
		want := func(count int, text string) {
			t.Helper()
			synctest.Wait()
			if got := strings.Count(out.String(), text); got != count {
				t.Errorf("%d lines have %s, want %d", got, text, count)
			}
		}
		unknown := onced.Problemf(onced.CodeUnauthenticated, "the token is unknown")
		for port := range 500 {
			l.Refusal(t.Context(), Actor{Remote: fmt.Sprint("192.0.2.1:", port)}, "get", unknown)
		}
		for i := range 5000 {
			l.Refusal(t.Context(), Actor{Remote: fmt.Sprintf("[2001:db8::%x]:1", i)}, "get", unknown)
		}
		l.Refusal(t.Context(), Actor{Who: "bob", Remote: "192.0.2.1:1"}, "forget", onced.Problemf(onced.CodeForbidden, "no"))
		want(10, `who="" remote=192.0.2.1:`)
		want(109, "verb=get")
		want(1, "who=bob")
		time.Sleep(window)
		want(1, "verb=suppressed outcome=unauthenticated source=192.0.2.1 count=490\n")
		want(1, "source=others count=4901\n")
		want(2, "verb=suppressed")
		l.Refusal(t.Context(), Actor{Remote: "192.0.2.1:1"}, "get", unknown)
		want(110, "verb=get")
	})
}
