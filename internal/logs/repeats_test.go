package logs

import (
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onced/onced/lab/testenv"
)

func TestOutage(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		var out strings.Builder
		log, flush := SummarizeRepeats(slog.New(slog.NewTextHandler(&out, nil)).With("node", "n1"))
		want := func(lines int, text string) {
			t.Helper()
			synctest.Wait()
			if got := out.String(); strings.Count(got, "\n") != lines || !strings.Contains(got, text) {
				t.Errorf("want %d lines with %q, got %.2000s", lines, text, got)
			}
			out.Reset()
			synctest.Wait()
		}
		for _, end := range []func(){func() { time.Sleep(period) }, flush} {
			for i := range 10_000 {
				log.With("key", i).Warn("unknown", "route", "/pay")
			}
			want(10, "key=9 route=/pay")
			log.Warn("unknown", "route", "/refund")
			log.Warn("not sent", "route", "/pay")
			want(2, "/refund")
			log.Warn("unknown", "route", "/pay")
			end()
			want(1, `level=WARN msg="similar lines were left out" node=n1 count=9991 like=unknown route=/pay`)
		}
		for i := range 10_000 {
			log.Warn("unknown", "route", i)
		}
		log.Error("this node stops")
		want(maxTopics+maxLines+1, "this node stops")
	})
}

func TestCompleteLogs(t *testing.T) {
	for message, level := range map[string]slog.Level{
		AuditMessage:              slog.LevelInfo,
		"an order is unconfirmed": slog.LevelInfo,
		"any message":             slog.LevelDebug,
	} {
		var out strings.Builder
		log, flush := SummarizeRepeats(slog.New(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: level})))
		for range 100 {
			log.Warn(message)
		}
		flush()
		if n := strings.Count(out.String(), "\n"); n != 100 {
			t.Errorf("%s: got %d lines, want 100", message, n)
		}
	}
}

// TestEssentialMessagesExist fails if such a message is reworded, after which it would be left out.
func TestEssentialMessagesExist(t *testing.T) {
	var source []byte
	for _, dir := range []string{"cluster", "gateway", "gateway/internal/*", "internal/protect"} {
		files, _ := filepath.Glob("../../" + dir + "/*.go")
		for _, file := range files {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			if !strings.HasSuffix(file, "_test.go") {
				source = append(source, text...)
			}
		}
	}
	for phrase := range strings.SplitSeq(essential.String(), "|") {
		if !regexp.MustCompile(`\("[^"\n]*` + phrase).Match(source) {
			t.Errorf("no message contains %q", phrase)
		}
	}
}
