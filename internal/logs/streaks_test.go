package logs_test

import (
	"bytes"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/logs"
	"github.com/onced/onced/lab/testenv"
)

func refusal(text string) admin.Finding {
	return admin.Finding{Kind: admin.FindingRefusedService, Text: text}
}

// pass lets virtual time pass, and the timers run.
func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func TestRepeatBeginsAndEnds(t *testing.T) {
	for name, c := range map[string]struct {
		events   int
		interval time.Duration
		outlasts time.Duration // its last event; 0 = there is no finding
	}{
		"one event":           {1, 0, 0},
		"two separate events": {2, 10 * time.Minute, 0},
		"almost a minute":     {60, time.Second, 0},
		"a minute":            {61, time.Second, 90 * time.Second},
		"an hour":             {3610, time.Second, 90 * time.Second},
		"few events":          {3, 10 * time.Minute, 30 * time.Minute},
		"an hourly job":       {3, time.Hour, 2 * time.Hour},
		"unrelated events":    {10, 3 * time.Hour, 0},
	} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) {
				var log bytes.Buffer
				findings := logs.NewFindings(slog.New(slog.NewTextHandler(&log, nil)))
				for range c.events {
					pass(c.interval)
					findings.Repeat("billing", refusal("refused"))
				}
				lines := 0
				if c.outlasts > 0 {
					lines = 1
					pass(c.outlasts - time.Second)
					if len(findings.List()) != 1 {
						t.Errorf("got %v just before the end", findings.List())
					}
					pass(time.Second)
				}
				if list := findings.List(); len(list) > 0 {
					t.Errorf("got %v, want no finding", list)
				}
				pass(24 * time.Hour)
				if text := log.String(); strings.Count(text, "msg=refused") != lines || strings.Count(text, "has ended") != lines {
					t.Errorf("want %d beginnings and ends in the log:\n%s", lines, text)
				}
			})
		})
	}
}

func TestRepeatKeepsSubjectsApart(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		findings := logs.NewFindings(slog.New(slog.DiscardHandler))
		for i := range 3 {
			pass(time.Minute)
			findings.Repeat("shop", refusal(fmt.Sprint("shop ", i)))
			findings.Repeat("billing", refusal("billing"))
			findings.Repeat(fmt.Sprint("job ", i), refusal("job"))
		}
		if got, want := findings.List(), []admin.Finding{refusal("billing"), refusal("shop 2")}; !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}

func TestRepeatIsBounded(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		findings := logs.NewFindings(slog.New(slog.DiscardHandler))
		for _, prefix := range []string{"first", "after those have ended"} {
			for range 3 {
				pass(time.Minute)
				for i := range 1000 {
					findings.Repeat(fmt.Sprint(prefix, i), refusal(prefix))
				}
			}
			if list := findings.List(); len(list) != 100 || list[0].Text != prefix {
				t.Errorf("%s: got %d findings, want 100 new ones", prefix, len(list))
			}
			pass(time.Hour)
		}
	})
}
