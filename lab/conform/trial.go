package main

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
)

// trial is one run of a scenario, with its own keys and ledger.
//
// The scenario, its hooks, and the handlers hold mu except while they wait, so only one of them runs at a
// time. After a verdict, the methods return at once, so a scenario needs no checks between its steps.
type trial struct {
	scenario
	lab        *lab
	id         string
	ctx        context.Context // ends with the verdict, or with the scenario
	end        func()
	background sync.WaitGroup
	mu         sync.Mutex

	// A scenario sets these fields.
	drivers            *pool
	driverCtx          context.Context // kills the driver of a running job when it ends
	timeout            time.Duration   // of the work
	nextWork           behavior
	usualWork          behavior // replaces nextWork after each charge
	isPending          bool     // The order has a payment that has not landed yet.
	lookupsFail        bool
	onRequest, onReply func(*call) action

	jobs   map[string]job // by the number in their URLs
	keys   map[string]bool
	ledger []charge
	calls  []*call
	stderr []string

	verdict  *fault   // what went wrong for the caller, or in the ledger
	findings []*fault // what is wrong with the calls
	focus    string   // If set, the report shows only the calls for this key.
	cause    rule     // of the first harmful finding
	inDoubt  bool     // A slow machine could explain a failure.
}

// run returns the trial that decides a scenario.
func (l *lab) run(ctx context.Context, s scenario) (t *trial) {
	for try := range 3 {
		t = &trial{scenario: s, lab: l, id: fmt.Sprintf("trial%d", l.serial.Add(1)), drivers: l.main.drivers, driverCtx: ctx,
			timeout: 30 * time.Second, onRequest: noFault, onReply: noFault, jobs: map[string]job{}, keys: map[string]bool{}}
		if s.options&short != 0 {
			t.timeout = 2 * time.Second << try
		}
		t.ctx, t.end = context.WithCancel(ctx)
		l.trials.Store(t.id, t)
		t.mu.Lock()
		s.play(t, t.newJob(""))
		t.end()
		isFinal := !t.inDoubt || t.verdict == nil && len(t.findings) == 0
		t.mu.Unlock()
		l.trials.Delete(t.id)
		t.background.Wait()
		if isFinal {
			break
		}
	}
	return t
}

func noFault(*call) action { return deliver }

var trialID = regexp.MustCompile(`trial\d+`)

// trialOf returns the running trial that a key or a URL belongs to, or nil.
func (l *lab) trialOf(text string) *trial {
	found, _ := l.trials.Load(trialID.FindString(text))
	t, _ := found.(*trial)
	return t
}

// newJob returns the job for a new payment. With pays, all jobs are for the same order, and so for one payment.
func (t *trial) newJob(keySuffix string) job {
	number := fmt.Sprint(len(t.jobs))
	url := t.lab.provider + "/" + t.id + "/" + number
	j := job{Key: t.id + keySuffix, Request: "pay 12.99", Timeout: int(t.timeout.Seconds()), Work: url + "/work", payment: number}
	if t.options&lookup != 0 {
		j.Lookup = new(url + "/lookup")
	}
	if t.options&pays != 0 {
		j.Order, j.OrderLookup, j.payment = new("A-"+t.id), new(url+"/order"), "order"
	}
	t.jobs[number], t.keys[j.Key] = j, true
	return j
}

// fail ends the trial with a verdict, unless it has ended.
func (t *trial) fail(format string, args ...any) {
	if t.ctx.Err() == nil {
		t.verdict = &fault{cmp.Or(t.cause, t.rule), fmt.Sprintf(format, args...)}
		t.end()
	}
}

// suspect is like fail, for a verdict that depends on time.
func (t *trial) suspect(format string, args ...any) {
	t.inDoubt = t.inDoubt || t.ctx.Err() == nil && t.cause == 0
	t.fail(format, args...)
}

func (t *trial) unlocked(wait func()) {
	t.mu.Unlock()
	defer t.mu.Lock()
	wait()
}

// await reports whether a condition becomes true within limit.
func (t *trial) await(limit time.Duration, condition func() bool) bool {
	for began := time.Now(); !condition(); t.unlocked(func() { time.Sleep(20 * time.Millisecond) }) {
		if t.ctx.Err() != nil || time.Since(began) > limit {
			return false
		}
	}
	return true
}

func (t *trial) pause(d time.Duration) { t.await(d, func() bool { return false }) }

// expect waits for a call, which a client may make in the background.
func (t *trial) expect(verdict string, matches func(*call) bool) {
	if !t.await(5*time.Second, func() bool { return t.last(matches) != nil }) {
		t.suspect("%s", verdict)
	}
}

// spawn runs a part of the scenario in the background, and returns a condition for its end.
func (t *trial) spawn(part func()) (hasEnded func() bool) {
	ended := false
	t.background.Go(func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		part()
		ended = true
	})
	return func() bool { return ended }
}

// once makes one call of the client, and checks its result.
func (t *trial) once(j job) outcome { return t.together(j)[0] }

// together makes concurrent calls of one client, and checks their results.
func (t *trial) together(jobs ...job) []outcome {
	none := make([]outcome, len(jobs))
	if t.ctx.Err() != nil {
		return none
	}
	var outcomes []outcome
	var stderr string
	var err error
	ctx, drivers := t.driverCtx, t.drivers
	t.unlocked(func() { outcomes, stderr, err = drivers.do(ctx, jobs) })
	t.stderr = slices.AppendSeq(t.stderr, strings.Lines(stderr))
	switch {
	case ctx.Err() != nil:
		t.record(&call{to: "driver", op: "killed"})
	case err != nil:
		t.rule, t.cause = driverProtocol, driverProtocol
		t.fail("The driver %v.", err)
	default:
		for i, o := range outcomes {
			t.record(&call{to: "driver", op: "prints", key: jobs[i].Key, text: o.line})
			if o.Result != nil {
				t.about(jobs[i].Key, func() { t.checkResult(jobs[i], o.Result) })
			}
		}
		return outcomes
	}
	return none
}

// retryUntil repeats a job as a queue would, until its outcome is final or a condition is true.
func (t *trial) retryUntil(j job, condition func() bool) outcome {
	for began, exceptions := time.Now(), 0; ; t.pause(500 * time.Millisecond) {
		o := t.once(j)
		if o.Code == "" && !t.lookupsFail {
			exceptions++
		}
		switch waited := time.Since(began); {
		case o.isFinal() || condition():
			return o
		case exceptions > 5:
			t.suspect("The client keeps failing with %s, which has no code and no advice.", o.line)
		case waited > t.lab.patience, t.cause != 0 && waited > 15*time.Second:
			t.fail("The payment is stuck. After %.0f seconds of retries, the client still returns %s.", waited.Seconds(), o.line)
		}
	}
}

func (t *trial) retry(j job) outcome { return t.retryUntil(j, func() bool { return false }) }

// settle retries a job, and requires that its caller learns what the ledger says.
func (t *trial) settle(j job) { t.resume(j, t.retry(j)) }

// resume is like settle, for a job whose latest outcome is o.
func (t *trial) resume(j job, o outcome) {
	if !o.isFinal() {
		o = t.retry(j)
	}
	switch {
	case o.Result != nil:
	case !slices.ContainsFunc(t.ledger, j.isPaidBy):
		t.fail("The payment was never made, and the client ended the retries with %s.", o.line)
	case j.Order == nil || o.Code != "guard_already_done" || o.Retry != "stop":
		t.fail("The payment was made, but the caller got %s instead of its result.", o.line)
	}
}

// wantRetry requires an error with the advice same_key, unless the call has succeeded.
func (t *trial) wantRetry(o outcome) {
	if o.Result == nil && o.Retry != "same_key" {
		t.inDoubt = t.inDoubt || o.Error != nil // The work may have timed out.
		t.fail("The client returned %s instead of an error with the advice same_key.", o.line)
	}
}

func (t *trial) record(c *call) {
	if c.at = time.Now(); t.ctx.Err() != nil {
		return
	}
	if c.op == "work" {
		t.about(c.key, func() { t.inspectWork(c) })
	} else if c.to != "provider" && c.to != "driver" {
		t.about(c.key, func() { t.inspect(c) })
	}
	t.calls = append(t.calls, c)
}

// last returns the latest call that matches, or nil.
func (t *trial) last(matches func(*call) bool) *call {
	for _, c := range slices.Backward(t.calls) {
		if matches(c) {
			return c
		}
	}
	return nil
}

// describeCalls returns a line for each call. It leaves out retries that would hide how they began.
func (t *trial) describeCalls() (lines []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	seen := map[string]int{}
	calls := slices.DeleteFunc(slices.Clone(t.calls), func(c *call) bool { return t.focus != "" && c.key != t.focus })
	for i, c := range calls {
		summary := fmt.Sprintf("%s %d %s %s", c.op, c.status, c.got.Code, c.note)
		if c.status == 0 {
			summary = c.op + " " + c.note
		}
		if c.batch != nil {
			summary += fmt.Sprintf(" (in a batch of %d)", len(c.batch))
		}
		if seen[summary]++; seen[summary] <= 2 || i >= len(calls)-6 {
			lines = append(lines, fmt.Sprintf("%5.1fs %-8s %s %s", c.at.Sub(t.calls[0].at).Seconds(), c.to, compact([]byte(summary)), c.text))
		} else if lines[len(lines)-1] != "..." {
			lines = append(lines, "...")
		}
	}
	return lines
}
