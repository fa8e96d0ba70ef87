package keyscmd

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/wire"
)

// This file prints the attempts and the steps of a key.

// fullHistory returns the history of a key. Its decisions are followed by those about the key's steps.
func fullHistory(ctx context.Context, k cli.KeyClient, id onced.ID) (admin.KeyHistory, error) {
	h, err := k.KeyHistory(ctx, id)
	for _, step := range h.Steps {
		if slices.ContainsFunc(step.Attempts, func(a onced.Attempt) bool { return a.SettledBy == onced.ByOperator }) {
			own, _ := k.KeyHistory(ctx, step.Record.ID) // Without it, only the operator's name and reason are missing.
			h.Decisions = append(h.Decisions, own.Decisions...)
		}
	}
	return h, err
}

// hasHistory reports whether h was read from the cluster.
func hasHistory(h admin.KeyHistory) bool { return h.Replays.Since != 0 }

// recordJSON returns a record in the format of the API, with the member "history" if the history was read.
func recordJSON(r onced.Record, h admin.KeyHistory) []byte {
	record := wire.EncodeRecord(r)
	if !hasHistory(h) {
		return record
	}
	h.Now = onced.InstantOf(time.Now())
	return fmt.Appendf(record[:len(record)-len("}")], `,"history":%s}`, wire.EncodeKeyHistory(h, len(h.Decisions) > 0))
}

// attemptNumber returns the number of a record's last attempt. Unlike r.Attempt, it continues after a release.
func attemptNumber(r onced.Record) uint32 {
	if n := len(r.Attempts); n > 0 {
		return max(r.Attempts[n-1].Number, r.Attempt)
	}
	return r.Attempt
}

// historyTable writes the rows of a history to a table with two columns.
type historyTable struct {
	w   io.Writer
	now time.Time
	// decisions are those that no attempt has shown yet.
	decisions []admin.Decision
}

// printHistory prints the attempts of a record, its steps, and the remaining decisions.
func printHistory(w io.Writer, r onced.Record, h admin.KeyHistory, now time.Time) {
	t := historyTable{w, now, slices.Clone(h.Decisions)}
	attempts := r.Attempts
	if r.State == onced.StateAbsent {
		attempts = h.Attempts
	}
	for _, a := range attempts {
		name := fmt.Sprintf("attempt %d", a.Number)
		if a.Number == 0 {
			name = "before a gap"
		}
		if r.OrderStatus == onced.OrderPaid && a.Outcome == onced.AttemptExecuted { // The lookup has not said which attempt paid.
			a.SettledBy = ""
		}
		lines, decision := t.attemptLines(r.ID, a, len(r.Steps) > 0 || r.Operation != nil)
		t.rows(name, lines...)
		t.rows("decision", decision...)
	}
	for _, step := range h.Steps {
		lines := []string{step.State(onced.InstantOf(now))}
		for _, a := range step.Attempts {
			events, decision := t.attemptLines(step.Record.ID, a, false)
			lines = slices.Concat(lines, events, decision)
		}
		t.rows("step "+cli.Printable(step.Name), lines...)
	}
	if len(h.Steps) == 0 {
		for _, name := range r.Steps {
			t.rows("step "+cli.Printable(name), "started")
		}
	}
	for _, d := range t.decisions {
		if d.Key == r.Key {
			t.rows("decision", t.decisionLine(d))
		}
	}
}

func (t *historyTable) rows(name string, lines ...string) {
	for _, line := range lines {
		fmt.Fprintf(t.w, "%s\t%s\n", name, line)
		name = ""
	}
}

// attemptLines returns when an attempt started, why its outcome became unknown, and what settled it. If that is the
// decision of an operator, its line is returned separately.
func (t *historyTable) attemptLines(id onced.ID, a onced.Attempt, hasSteps bool) (lines, decision []string) {
	if a.StartedAt != 0 {
		line := "started " + formatInstant(a.StartedAt, t.now)
		if a.OperationAttempt != 0 {
			line += fmt.Sprintf(" in attempt %d of the operation", a.OperationAttempt)
		}
		lines = append(lines, line)
	}
	if a.UnknownAt != 0 {
		event := "outcome unknown"
		if hasSteps {
			event = "interrupted"
		}
		lines = append(lines, fmt.Sprintf("%s %s: %s", event, formatInstant(a.UnknownAt, t.now), cli.Printable(a.UnknownReason)))
	}
	if a.SettledBy == "" {
		return lines, nil
	}
	i := slices.IndexFunc(t.decisions, func(d admin.Decision) bool { return d.Key == id.Key && d.At == a.SettledAt })
	if a.SettledBy != onced.ByOperator || i < 0 {
		return append(lines, settlementText(a)+" "+formatInstant(a.SettledAt, t.now)), nil
	}
	decision = []string{t.decisionLine(t.decisions[i])}
	t.decisions = slices.Delete(t.decisions, i, i+1)
	return lines, decision
}

func (t *historyTable) decisionLine(d admin.Decision) string {
	if d.Action == admin.DecisionAllowed {
		d.Action = "another operation allowed"
	}
	return fmt.Sprintf("%s by %s %s: %s", d.Action, cli.Printable(d.Who), formatInstant(d.At, t.now), cli.Printable(d.Reason))
}

// settlementText returns what settled an attempt, and how.
func settlementText(a onced.Attempt) string {
	who := "its holder"
	switch a.SettledBy {
	case onced.ByLookup:
		if a.Outcome == onced.AttemptExecuted {
			return "found by a lookup"
		}
		return "not found by a lookup"
	case onced.ByOperator:
		who = "an operator"
	}
	if a.Outcome == onced.AttemptExecuted {
		return "completed by " + who
	}
	return "released by " + who
}
