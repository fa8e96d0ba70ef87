package logs

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/lab/testenv"
)

func newest(l *Notices) string {
	notices, _ := l.Notices()
	n := notices[len(notices)-1]
	return fmt.Sprintf("%s: %s %v × %d", n.Level, n.Text, n.Details, n.Times)
}

func TestHandler(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		var out bytes.Buffer
		l := NewNotices()
		logger := slog.New(l.Handler(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: slog.LevelError}))).With("request_id", "r1")
		logger.Info("serving")
		logger.Warn("raft: failed to contact")
		if notices, _ := l.Notices(); len(notices) != 0 {
			t.Errorf("got %v", notices)
		}
		for _, tc := range []struct {
			pause time.Duration
			log   func(string, ...any)
			args  []any
			want  string
		}{
			{0, logger.Warn, []any{"tenant", "acme", "scope", "", "reason", "the lease expired"}, "warn: unknown: the lease expired map[request_id:r1 tenant:acme] × 1"},
			{9 * time.Minute, logger.Warn, []any{"tenant", "globex"}, "warn: unknown map[request_id:r1 tenant:globex] × 2"},
			{9 * time.Minute, logger.Error, []any{"err", errors.New("two\nlines"), "stack", "x"}, "error: unknown: two lines map[request_id:r1] × 3"},
			{10 * time.Minute, logger.Warn, nil, "warn: unknown map[request_id:r1] × 1"},
		} {
			time.Sleep(tc.pause)
			_, before := l.Notices()
			tc.log("unknown", tc.args...)
			if _, revision := l.Notices(); newest(l) != tc.want || revision == before {
				t.Errorf("got %q, want %q", newest(l), tc.want)
			}
		}
		if notices, _ := l.Notices(); len(notices) != 2 {
			t.Errorf("got %v", notices)
		}
		if n := strings.Count(out.String(), "\n"); n != 1 {
			t.Errorf("the log has %d lines, want only the error:\n%s", n, &out)
		}
	})
}

func TestMax(t *testing.T) {
	l := NewNotices()
	for i := range MaxNotices + 5 {
		l.Add(admin.Notice{Text: fmt.Sprint(i)})
	}
	if notices, _ := l.Notices(); len(notices) != MaxNotices || notices[0].Text != "5" {
		t.Errorf("got %v", notices)
	}
}
