package keyscmd

import (
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
)

const (
	proven   = "[] [k] [] <nil>"
	unproven = "[] [] [k] <nil>"
	tooEarly = "[] [] [] <nil>"
)

// TestReportEvidence has the unknown key k between the successes old and new. Each case adds or changes one more success,
// x, and says which rows the report has. --covers always claims that the report is complete.
func TestReportEvidence(t *testing.T) {
	type (
		flags  = *keysResolve
		record = *onced.Record
	)
	const early, during, late = -time.Minute, 30 * time.Second, 5 * time.Minute
	force := func(c flags, _ record) { c.Force = true } // It leaves only the rule about the first and the last success.
	forced := func(change func(record)) func(flags, record) {
		return func(c flags, x record) { c.Force = true; change(x) }
	}
	status := func(n int) func(flags, record) { return func(_ flags, x record) { x.Response.Status = n } }
	forOrder := func(order string) func(flags, record) {
		return func(c flags, x record) {
			c.By, c.Force, x.Subject.Labels["order"] = []string{"ref={order}"}, true, order
		}
	}
	for _, test := range []struct {
		name, rows, want string
		began            time.Duration
		change           func(c flags, x record)
	}{
		{"complete", "old x new", proven, during, nil},
		{"no oldest rows", "x new", unproven, during, force},
		{"no newest rows", "old x", unproven, during, force},
		{"another older success", "x new", proven, early, force},
		{"another newer success", "old x", proven, late, force},
		{"an older key that ended later", "x new", unproven, early, forced(func(x record) { x.CompletedAt = noon + 1 })},
		{"a newer key that ended later", "old x", unproven, during, forced(func(x record) { x.CompletedAt = noon.Add(late) })},
		{"a success before --covers", "x new", proven, -2 * time.Hour, force},
		{"a redirect as the newest success", "old x", proven, late, forced(func(x record) { x.Response.Status = 303 })},
		{"a refusal as the newest row", "old x", unproven, late, forced(func(x record) { x.Response.Status = 409 })},
		{"a decline as the newest row", "old x,no,1", unproven, late, force},
		{"a pending payment as the newest row", "old x,pending,1", unproven, late, force},
		{"another route", "old x", unproven, late, forced(func(x record) { x.Route = "ship" })},
		{"an import", "old x", unproven, late, forced(func(x record) { x.Imported = true })},
		{"found by a lookup", "old x", unproven, late, forced(func(x record) { x.Attempts = []onced.Attempt{{}} })},
		{"a newer key for an old order", "oldest old", unproven, late, forOrder("old")},
		{"an older key for a new order", "new", "no success from before", early, forOrder("new")},
		{"a newer key for its own order", "old x", proven, late, forOrder("x")},

		{"a missing success", "old new", unproven, during, nil},
		{"a missing redirect", "old new", unproven, during, status(303)},
		{"a missing refusal", "old new", proven, during, status(402)},
		{"a redirect after a decline", "old x,no,1 new", proven, during, status(303)},
		{"a marked decline", "old new", proven, during, func(_ flags, x record) {
			x.Response.Headers = []onced.Header{{Name: onced.OutcomeHeader, Value: onced.OutcomeDeclined}}
		}},
		{"a free order", "old new", proven, during, force},
		{"a missing success and a foreign row", "old y new", unproven, during, func(c flags, _ record) { c.Unmatched = 1 }},
		{"only foreign rows", "y", unproven, during, func(c flags, _ record) { c.Unmatched, c.Force = 1, true }},
		{"a failed read", "old new", "does not respond", during, func(_ flags, x record) { x.Owner = "unreachable" }},
	} {
		c := reportCommand()
		records := []onced.Record{
			unknownKey(1, "k", "K"), succeededKey("x", test.began), succeededKey("old", early), succeededKey("new", late),
			succeededKey("oldest", -3*time.Hour), // It is outside of --covers, so it needs no row.
		}
		if test.change != nil {
			test.change(c, &records[1])
		}
		rows := strings.Fields(test.rows)
		for i, row := range rows {
			if !strings.Contains(row, ",") {
				rows[i] += ",paid,1"
			}
		}
		if got := decide(t, c, strings.Join(rows, " "), records); !strings.Contains(got, test.want) {
			t.Errorf("%s: got %s, want %s", test.name, got, test.want)
		}
	}
}

// TestLateCharge has a key with the time limits that each kind of holder stores. The report's last success began five
// minutes after the key became unknown.
func TestLateCharge(t *testing.T) {
	lookup, order := &onced.Lookup{Name: "l"}, unknownKey(0, "k", "K").Subject
	for _, test := range []struct {
		name      string
		holder    onced.Record
		olderThan time.Duration
		want      string
	}{
		{"gateway", onced.Record{Service: "s", Timeout: time.Minute}, 0, proven},
		{"slow service", onced.Record{Service: "s", Timeout: time.Minute, ProbeAfter: 6 * time.Minute}, 0, unproven},
		{"slow provider", onced.Record{Service: "s", Timeout: time.Minute}, 6 * time.Minute, unproven},
		{"handler without a timeout", onced.Record{}, 0, tooEarly},
		{"handler with a timeout", onced.Record{Timeout: 10 * time.Minute}, 0, tooEarly},
		{"handler with --older-than", onced.Record{Timeout: 10 * time.Minute}, 5 * time.Minute, proven},
		{"handler with a later charge", onced.Record{Timeout: 10 * time.Minute}, 6 * time.Minute, unproven},
		{"crashed handler", onced.Record{Timeout: 10 * time.Minute, LeaseExpiresAt: noon}, time.Minute, unproven},
		{"step", onced.Record{Timeout: time.Minute, Step: &onced.Step{Key: "operation"}}, 0, tooEarly},
		{"lookup", onced.Record{Timeout: time.Minute, Lookup: lookup}, 0, proven},
		{"slow lookup", onced.Record{Timeout: 6 * time.Minute, Lookup: lookup}, time.Minute, unproven},
		{"lookup without a timeout", onced.Record{Lookup: lookup}, 0, tooEarly},
		{"order", onced.Record{Timeout: time.Minute, Subject: order}, 0, proven},
	} {
		r := test.holder
		r.ID, r.Token, r.State, r.Route, r.CreatedAt = onced.ID{Tenant: "ann", Key: "k"}, 1, onced.StateUnknown, "pay", noon
		if r.LeaseExpiresAt == 0 {
			r.ReportedUnknownAt = noon
		}
		records := []onced.Record{r, succeededKey("old", -time.Minute), succeededKey("new", 5*time.Minute)}
		records[1].Service, records[2].Service = r.Service, r.Service
		c := reportCommand()
		c.OlderThan = test.olderThan
		if got := decide(t, c, "old,paid,1 new,paid,2", records); !strings.HasPrefix(got, test.want) {
			t.Errorf("%s: got %s, want %s", test.name, got, test.want)
		}
	}
}
