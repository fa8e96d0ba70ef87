package breaker

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/lab/testenv"
)

// play runs a script and returns which of the accounts a, b, c, and z are stopped. A word is a pause such as 5s, or an attempt:
// its account, and + for a success, - for a failure, 0 for a neutral end, or ~ if it keeps running. Its target can follow. ! lets the oldest running
// attempt succeed, and ? gives it a neutral end.
func play(b *Breaker, script string) (stopped string) {
	var running []*Attempt
	for word := range strings.FieldsSeq(script) {
		if pause, err := time.ParseDuration(word); err == nil {
			time.Sleep(pause)
			continue
		}
		if result, ok := map[string]Result{"!": Succeeded, "?": Neutral}[word]; ok {
			running[0].End(result)
			running = running[1:]
			continue
		}
		a := b.Attempt(word[:1], parseTarget(cmp.Or(word[2:], "pay")), 40*time.Second, 0)
		a.Start()
		if word[1] == '~' {
			running = append(running, a)
		} else {
			a.End(map[byte]Result{'+': Succeeded, '-': Failed}[word[1]])
		}
	}
	for _, account := range []string{"a", "b", "c", "z"} {
		if b.Attempt(account, parseTarget("pay"), 40*time.Second, 0).Stopped() != "" {
			stopped += account
		}
	}
	return stopped
}

func times(n int, words string) string { return strings.Repeat(" "+words+" ", n) }

func TestWhoIsStopped(t *testing.T) {
	nine, quick, thirty := times(3, "a- b- c-"), times(10, "a+"), times(10, "a~ b~ c~")
	for _, c := range []struct{ name, script, want string }{
		{"nine failures", nine, ""},
		{"ten failures", nine + "a-", "abcz"},
		{"a 4xx between them", nine + "a0 a-", "abcz"},
		{"a success between them", nine + "a+ a-", ""},
		{"a running attempt between them", nine + "a~ a-", ""},
		{"an older success", "z~" + nine + "a- !", "abcz"},
		{"a newer success", times(2, "a- b- c- d- e-") + "z+", ""},
		{"the accounts that caused it", nine + "a- c+", "ab"},
		{"a long silence", nine + "a- 10m", ""},
		{"a failure after it", nine + "a- 10m a-", "abcz"},

		{"one account", times(10, "a-"), "a"},
		{"two accounts", times(5, "a- b-"), "ab"},
		{"a bystander", times(9, "a-") + "b-", "a"},
		{"the success of another account", times(10, "a-") + "b+", "a"},
		{"two errors after it", times(20, "a-") + "b- c-", "a"},
		{"its failed trials", times(10, "a-") + "9m a- 9m", "a"},
		{"its own success", times(10, "a-") + "a+", ""},

		{"another endpoint", times(4, "a-refund b-refund c-refund"), ""},
		{"and then this one", times(4, "a-refund b-refund c-refund") + "z-", "abcz"},
		{"and the other one again", times(4, "a-refund b-refund c-refund") + "z-" + times(20, "a-refund"), "abcz"},
		{"another endpoint of one account", times(10, "a-refund"), ""},
		{"and then its own", times(10, "a-refund") + times(10, "a-") + times(20, "a-refund"), "a"},
		{"one error beside a broken endpoint", times(4, "a-refund b-refund c-refund") + "z+ z-", ""},
		{"two other endpoints", times(5, "a-refund a-orders/7/cancel"), ""},
		{"many other endpoints", times(3, "a-refund a-cancel a-ship a-invite"), "a"},
		{"one error after a stop", times(10, "a-refund") + "a-", "a"},
		{"but not after a success", times(10, "a-refund") + "a+ a-", ""},
		{"the success of another endpoint", times(10, "a-") + "a+refund", "a"},

		{"a backlog", quick + thirty + "10s", "abcz"},
		{"a young backlog", quick + thirty + "9s", ""},
		{"a small backlog", quick + times(3, "a~ b~ c~") + "35s", ""},
		{"slower work", quick + thirty + "20s ! 4s", ""},
		{"and a queue as well", quick + thirty + "20s ! 5s", "abcz"},
		{"a backlog that was overtaken", quick + thirty + "10s z+", ""},
		{"a backlog that the service can finish", times(3, quick) + thirty + "33s", ""},
		{"but has not", times(3, quick) + thirty + "35s", "abcz"},
		{"slow declines", quick + thirty + thirty + "11s" + times(30, "?") + "2s", ""},
		{"quick declines", quick + thirty + "11s" + times(30, "a0"), "abcz"},
		{"the backlog of one account", quick + times(30, "a~") + "b~ 10s c~", "a"},
		{"a burst on a slow route", thirty + "39s", ""},
		{"a route that was quick long ago", quick + "1h" + thirty + "39s", ""},
		{"a hang on a slow route", thirty + "40s", "abcz"},
	} {
		testenv.InVirtualTime(t, func(t *testing.T) {
			if got := play(new(Breaker), c.script); got != c.want {
				t.Errorf("%s: stopped %q, want %q", c.name, got, c.want)
			}
		})
	}
}

// try returns an attempt that has started without waiting, or nil.
func try(b *Breaker, account string) *Attempt {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	a := b.Attempt(account, parseTarget("pay"), time.Minute, 0)
	if !a.Await(ctx, func() bool { return true }) {
		return nil
	}
	return a
}

func TestTrialsBeginAtOnceAndBecomeRarer(t *testing.T) {
	ten := times(10, "a-")
	for _, c := range []struct{ name, script, want string }{
		{"a first stop", ten, "[0 5 26 117 208 299]"},
		{"a relapse", ten + "a+ 59s" + ten, "[91 182 273]"},
		{"a later stop", ten + "a+ 1m" + ten, "[0 5 26 117 208 299]"},
	} {
		testenv.InVirtualTime(t, func(t *testing.T) {
			var b Breaker
			play(&b, c.script)
			var trials []int
			for tenth := range 300 {
				if a := try(&b, "a"); a != nil {
					a.End(Failed)
					trials = append(trials, tenth)
				}
				time.Sleep(100 * time.Millisecond)
			}
			if got := fmt.Sprint(trials); got != c.want {
				t.Errorf("%s: the trials are at %s tenths of a second, want %s", c.name, got, c.want)
			}
		})
	}
}

func TestDelaysResumeAfterACallerHasLeft(t *testing.T) {
	for after, want := range map[time.Duration]time.Duration{9 * time.Minute: 0, 10 * time.Minute: time.Second} {
		testenv.InVirtualTime(t, func(t *testing.T) {
			var b Breaker
			try(&b, "a").Abandon()
			time.Sleep(after)
			start := time.Now()
			b.pace.queuedAt = start // The service is still overloaded.
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			b.Attempt("a", parseTarget("pay"), time.Minute, time.Second).Await(ctx, func() bool { return false })
			if took := time.Since(start); took != want {
				t.Errorf("after %s, the delay is %s, want %s", after, took, want)
			}
		})
	}
}

func TestAFailingAccountCannotTakeAllTrials(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		var b Breaker
		play(&b, times(3, "a- b- c-")+"a- 1m")
		try(&b, "a").End(Failed)
		time.Sleep(8 * time.Second)
		if try(&b, "a") != nil || try(&b, "b") != nil || try(&b, "z") == nil {
			t.Error("the trial did not go to the account without failures")
		}
	})
}

func TestMemoryIsBounded(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		var b Breaker
		play(&b, times(2*maxFinished, "a+")+times(10, "z-")+"1h"+times(1000, "a- b- c- a0"))
		if len(b.open) != maxFailures || len(b.stops) != 1 || len(b.pace.finished) != maxFinished {
			t.Errorf("the breaker has %d attempts, %d stops, and %d successes", len(b.open), len(b.stops), len(b.pace.finished))
		}
	})
}

func TestStoppedAccountsHaveTheirOwnTrials(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		var b Breaker
		play(&b, times(5, "a- b-")+times(4, "x- y- z-")+"8s")
		for _, account := range []string{"a", "b", "c"} {
			if try(&b, account) == nil || try(&b, account) != nil {
				t.Errorf("the account %s does not get exactly one trial", account)
			}
		}
	})
}
