package reports

import (
	"fmt"
	"testing"
	"time"

	"github.com/onced/onced/lab/testenv"
)

func TestStoreKeeps24Hours(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		var s Store
		report := func(n uint64) {
			_ = s.Report(t.Context(), Report{
				Observed:  []ObservedCount{{Route: "r", Result: ObservedReplayed, Count: n}},
				Unmatched: []UnmatchedCount{{Request: "u", Count: n}},
			})
		}
		want := func(r Reported, text string) {
			t.Helper()
			if got := fmt.Sprint(Sum(r)); got != text {
				t.Errorf("got %s, want %s", got, text)
			}
		}
		report(0)
		want(s.Recent(), "{[{r replayed 0}] [r] [] [] []}")
		time.Sleep(silence)
		want(s.Recent(), "{[] [] [] [] []}")
		report(1)
		time.Sleep(12 * time.Hour)
		report(2)
		want(s.Recent(), "{[{r replayed 3}] [r] [{u 3}] [] []}")
		time.Sleep(12 * time.Hour)
		want(s.Recent(), "{[{r replayed 2}] [] [{u 2}] [] []}")
		want(s.Totals(), "{[{r replayed 3}] [] [{u 3}] [] []}")
		time.Sleep(12 * time.Hour)
		want(s.Totals(), "{[] [] [] [] []}")
	})
}

func TestStoreIsBounded(t *testing.T) {
	var s Store
	for i := range 5000 {
		_ = s.Report(t.Context(), Report{
			Observed:  []ObservedCount{{Route: fmt.Sprint(i), Result: ObservedFirst, Count: MaxReportCount}},
			Unmatched: []UnmatchedCount{{Request: fmt.Sprint(i), Count: 1}},
		})
	}
	r := Sum(s.Recent())
	if len(r.Observed) != maxRoutes+1 || r.Observed[maxRoutes].Count != MaxReportCount {
		t.Errorf("got %d routes, the last of which is %v", len(r.Observed), r.Observed[len(r.Observed)-1])
	}
	if want := (UnmatchedCount{Request: Other, Count: 5000 - maxRequests}); len(r.Unmatched) != maxRequests+1 || r.Unmatched[0] != want {
		t.Errorf("got %v", r.Unmatched)
	}
}

func TestFailedReloadEnds(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		var node Store
		recovery := time.Now().Add(time.Hour)
		go (&Sender{To: &node, Totals: new(Store).Totals, FailedReload: func() string {
			return map[bool]string{true: "g1"}[time.Now().Before(recovery)]
		}}).Run(t.Context())
		time.Sleep(time.Hour)
		if got := Sum(node.Recent(), node.Recent()).FailedReloads; fmt.Sprint(got) != "[g1]" {
			t.Errorf("during the failure: %v", got)
		}
		time.Sleep(silence)
		if got := node.Recent().FailedReloads; len(got) > 0 {
			t.Errorf("after it: %v", got)
		}
	})
}

func TestWarningLastsWhileItIsRepeated(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		var node Store
		for i := range 2 * maxWarnings {
			_ = node.Report(t.Context(), Report{Warnings: []Warning{{Kind: "pattern", Subject: fmt.Sprint(i)}}})
		}
		if got := len(Sum(node.Recent(), node.Recent()).Warnings); got != maxWarnings {
			t.Errorf("got %d warnings, want %d", got, maxWarnings)
		}
		time.Sleep(silence / 2)
		_ = node.Report(t.Context(), Report{Warnings: []Warning{{Kind: "pattern", Subject: "7"}}})
		time.Sleep(silence / 2)
		if got := fmt.Sprint(node.Recent().Warnings); got != "[{pattern 7}]" {
			t.Errorf("got %s, want only the one that was repeated", got)
		}
	})
}

func TestWarningOfALostResultLastsADay(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		var node Store
		for i := range maxWarnings {
			_ = node.Report(t.Context(), Report{Warnings: []Warning{{Kind: LostResult, Subject: fmt.Sprint(i)}}})
		}
		time.Sleep(window - time.Second)
		if got := node.Recent().Warnings; len(got) != maxSteps+1 {
			t.Errorf("got %v, want %d steps and %q", got, maxSteps, Other)
		}
		time.Sleep(time.Second)
		if got := node.Recent().Warnings; len(got) != 0 {
			t.Errorf("got %v after a day", got)
		}
	})
}

func TestWarningsOfANodeLastADay(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		var node Store
		_ = node.Report(t.Context(), Report{Warnings: []Warning{{Kind: NewIssuer, Subject: "n1"}, {Kind: EndedToken, Subject: "shop"}}})
		time.Sleep(window - time.Second)
		if got := node.Recent().Warnings; len(got) != 2 {
			t.Errorf("got %v before the day has ended", got)
		}
		time.Sleep(time.Second)
		if got := node.Recent().Warnings; len(got) != 0 {
			t.Errorf("got %v after a day", got)
		}
	})
}
