package verify

import (
	"bytes"
	"context"
	"encoding/json/jsontext"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway"
	"github.com/onced/onced/gateway/upstream"
)

const (
	fixAbsent  = "respond with 404 and Onced-Outcome: not-executed if the account has no operation with this key"
	fixFinding = "store the Idempotency-Key, or the ID that the lookup names, with the operation, and let the lookup find it by account and key"

	fixUnreachable = "run this command next to the service, or set --upstream to its address"
)

// answer is the result of a lookup. If both fields are nil, the service reports that the operation never happened.
type answer struct {
	found *onced.Response
	err   error // why the gateway would ask again
}

func lookUp(ctx context.Context, t *gateway.Trial) answer {
	found, err := t.LookUp(ctx)
	return answer{found, err}
}

// watched is the result of repeating a lookup.
type watched struct {
	answer                // the last one
	elapsed time.Duration // until then
	freed   bool          // an earlier or the last answer would have let a retry run
}

// watch repeats a lookup until it finds the operation, or until well after lookup_after. since is when a gateway would
// have given up on the operation.
func (r *run) watch(ctx context.Context, ask func(context.Context, *gateway.Trial) answer, t *gateway.Trial, since time.Time) (w watched) {
	rec := onced.Record{ReportedUnknownAt: onced.InstantOf(since)}
	window := r.policy.AttemptWindow(rec).Ends(rec).Sub(rec.ReportedUnknownAt)
	limit := window + max(r.Watch, 2*r.response.took)
	for pause := 50 * time.Millisecond; ; pause = min(2*pause, time.Second) {
		w.elapsed = time.Since(since)
		w.answer = ask(ctx, t)
		w.freed = w.freed || w.answer == answer{} && w.elapsed >= window
		if w.found != nil || w.elapsed >= limit {
			return w
		}
		r.Waiting(r.current, w.elapsed, limit)
		next := pause
		if w.elapsed < window { // The lookup at the end of the window matters most.
			next = min(pause, window-time.Since(since))
		}
		select {
		case <-time.After(next):
		case <-ctx.Done():
			return watched{answer: answer{err: ctx.Err()}}
		}
	}
}

// judgeExecuted returns an error unless the lookup was right about an operation that has happened.
func (r *run) judgeExecuted(w watched) Check {
	switch {
	case w.err != nil:
		return result(Error, "the operation happened, but the lookup does not settle it: %v", w.err).fix("respond with 200 and the operation's response")
	case w.found == nil:
		return result(Error, "the operation happened, but the lookup says not-executed, so a retry would run it again").
			fix("%s; check that %s is the service behind the gateway", fixFinding, r.Settings.Upstream)
	case w.freed:
		return result(Error, "the lookup said not-executed after lookup_after (%s), but found the operation after %s, so a retry would have run it again",
			r.policy.ProbeAfter, w.elapsed.Round(100*time.Millisecond)).
			fix("raise lookup_after to the longest time that the service can keep working, or respond with 409 until it is done")
	}
	return result(OK, "it finds the operation")
}

// judgeAbsent returns an error unless the lookup was right about a key that was never used.
func (r *run) judgeAbsent(a answer) Check {
	isHTML := func(h onced.Header) bool { return h.Name == "Content-Type" && strings.Contains(h.Value, "html") }
	switch {
	case errors.As(a.err, new(*upstream.NotSentError)):
		return result(Skipped, "the service cannot be reached: %v", a.err).fix(fixUnreachable)
	case a.err != nil:
		return result(Error, "the lookup does not settle a key that was never used: %v", a.err).fix("check the path in lookup, and %s", fixAbsent)
	case a.found != nil && slices.ContainsFunc(a.found.Headers, isHTML):
		return result(Error, "the lookup gets an HTML page with status 200 for a key that was never used").fix("check the path in lookup, which probably reaches a catch-all page")
	case a.found != nil:
		return result(Error, "the lookup finds an operation for a key that was never used").fix(fixAbsent)
	}
	return result(OK, "it says not-executed for a new key")
}

func (r *run) checkLookupBefore(ctx context.Context) Check {
	return r.judgeAbsent(lookUp(ctx, r.first))
}

func (r *run) checkLookupAfter(ctx context.Context) Check {
	w := r.watch(ctx, lookUp, r.first, r.response.at)
	r.found = w.found
	found := r.judgeExecuted(w)
	if !found.passed() {
		return found
	}
	// A lookup that ignores the key can be right as long as the account has no operations.
	if c := r.judgeAbsent(lookUp(ctx, r.unused)); !c.passed() {
		return c
	}
	switch {
	case w.found.Status != r.response.status:
		return result(Warning, "it finds the operation, but clients would get status %d instead of %d", w.found.Status, r.response.status).
			fix("add Onced-Original-Status: %d to the lookup's response", r.response.status)
	case !r.policy.OmitsResponse && !sameBody(w.found.Body, r.response.body):
		return result(Note, "it finds the operation, but clients would get another body than the first response had").fix("make sure that they understand both")
	}
	return found
}

// sameBody reports whether two bodies are equal, or the same JSON.
func sameBody(a, b []byte) bool {
	x, y := jsontext.Value(bytes.Clone(a)), jsontext.Value(bytes.Clone(b))
	return bytes.Equal(a, b) || x.Canonicalize() == nil && y.Canonicalize() == nil && bytes.Equal(x, y)
}

// checkLookupAccount checks that each account finds its own operation with the shared key, and only that.
func (r *run) checkLookupAccount(ctx context.Context) Check {
	fix := "let the lookup find operations by account and key"
	if r.policy.ProbeByAccount {
		fix += "; until then, remove lookup_by_account"
	}
	switch a := r.otherBefore; {
	case a.found != nil:
		return result(Error, "the second account's lookup found the operation of the first").fix("%s", fix)
	case a.err != nil:
		return result(Error, "the second account's lookup does not settle a key that only the first has used: %v", a.err).fix(fixAbsent)
	}
	second := r.watch(ctx, lookUp, r.other, r.otherResponse.at)
	if c := r.judgeExecuted(second); !c.passed() {
		c.Summary = "for the second account, " + c.Summary
		return c
	}
	first := lookUp(ctx, r.first)
	if first.found == nil {
		return result(Error, "after the second account has used the key, the lookup no longer finds the operation of the first").fix("%s", fix)
	}
	if sameBody(first.found.Body, second.found.Body) && !sameBody(r.response.body, r.otherResponse.body) && sameBody(r.found.Body, r.response.body) {
		return result(Error, "the lookup returns the same operation for both accounts").fix("%s", fix)
	}
	if !r.policy.ProbeByAccount {
		return result(Warning, "it tells the accounts apart, but the route does not declare that, so operations that it finds after a restore become unknown").
			fix("set lookup_by_account: true")
	}
	return result(OK, "each account finds only its own operation")
}
