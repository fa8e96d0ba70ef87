package fsm_test

import (
	"fmt"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/routelist"
)

// This file has the commands of transcripts that concern lookups, steps, and attempts.

func (a arguments) has(name string) bool {
	_, ok := a.values[name]
	return ok
}

// addLookupAndSteps reads the arguments lookup=TIMEOUT, by_account, steps, named, offer=TOKEN, and for the key OPERATION/STEP, of=TOKEN.
func (a arguments) addLookupAndSteps(r *onced.ReserveRequest) {
	if a.has("named") || a.has("offer") {
		r.Operation = &onced.Call{Name: "n", Account: "a", Resume: onced.Token(a.number("offer"))} // Its fingerprint is "".
	}
	r.Steps = a.has("steps") || r.Operation != nil
	if r.Timeout = a.duration("lookup"); r.Timeout != 0 {
		r.Lookup = &onced.Lookup{Name: "n", ByAccount: a.has("by_account")}
	}
	if operation, name, ok := strings.Cut(a.values["key"], "/"); ok {
		r.Step = &onced.Step{Name: name, Key: onced.Key(operation), Token: onced.Token(a.number("of"))}
	}
}

// inspect runs a command that is not a log entry. It returns false for any other.
func (s *session) inspect(name string, id onced.ID, now int64) (string, bool) {
	meta := s.table.Meta()
	row, _ := s.table.Row(id)
	switch name {
	case "restore":
		s.table.PutMeta(meta.WithGap(routelist.GapRestore))
		return "done", true
	case "due":
		meta.Clock = now
		return fmt.Sprint(meta.LookupDue(row)), true
	case "progress":
		meta.Clock = now
		shown, _ := meta.Shown(id, row, s.table.Row)
		switch p := fsm.RecordOf(id, shown, now).Operation; {
		case p == nil:
			return "none", true
		case p.Stopped != "":
			return strings.TrimSpace(fmt.Sprintf("stopped=%s due=%v %s", p.Stopped, meta.LookupDue(row), row.UnknownReason)), true
		default:
			return fmt.Sprint("resume_at=", time.Duration(p.ResumeAt)*time.Millisecond), true
		}
	case "rows":
		counts, _ := s.table.Counts(id.Tenant)
		return fmt.Sprintf("%d, counted=%d open=%d", len(s.table.IDs()), counts.Keys, counts.Open), true
	case "extra":
		return fmt.Sprint(row.Extra != nil), true
	case "history":
		meta.Clock = now
		h, _ := fsm.HistoryOf(id, meta, s.table.Row)
		out := describeAttempts(h.Attempts)
		for _, step := range h.Steps {
			out += " " + step.Name + describeAttempts(step.Attempts)
		}
		return out, true
	}
	return "", false
}

func describeAttempts(attempts []onced.Attempt) string {
	var out []string
	for _, a := range attempts {
		s := fmt.Sprintf("#%d at %v %s", a.Number, time.Duration(a.StartedAt)*time.Millisecond, a.Outcome)
		if a.SettledBy != "" {
			s += " by " + a.SettledBy
		}
		if a.OperationAttempt != 0 {
			s += fmt.Sprintf(" in #%d", a.OperationAttempt)
		}
		out = append(out, s)
	}
	return "[" + strings.Join(out, ", ") + "]"
}
