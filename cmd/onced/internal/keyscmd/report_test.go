package keyscmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/alecthomas/kong"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/internal/stored"
)

// TestReportDecisions has two unknown keys, 7 and b, for the orders A and B, and two successes, old and new, from before
// and after them. Each case changes b, the flags, or the rows. A result has the completed keys, the remaining ones, and the
// unproven ones.
func TestReportDecisions(t *testing.T) {
	type (
		flags  = *keysResolve
		record = *onced.Record
	)
	sameOrder := func(c flags, b record) {
		c.By, c.Route = []string{"ref={order}"}, "pay"
		b.Subject.Labels["order"], b.State = "A", onced.StateCompleted
	}
	completed := func(status int, at onced.Instant, force bool) func(flags, record) {
		return func(c flags, b record) {
			b.State, b.CompletedAt, b.Response, c.Force = onced.StateCompleted, at, &onced.Response{Status: status}, force
		}
	}
	const listed, withheld, ambiguous = "[7] [b] [] <nil>", "[7] [] [] <nil>", "is ambiguous"
	accept := func(rows int) func(flags, record) { return func(c flags, _ record) { c.Unmatched = rows } }
	for _, test := range []struct {
		name, rows, want string
		change           func(c flags, b record)
	}{
		{"no row", "", listed, nil},
		{"declines and totals", "7,no,1 7,paid,2 b,no,3 gone,no,4 Total,,", listed, nil},
		{"pending", "7,paid,1 b,no,2 b,pending,3", withheld, nil},
		{"repeated row", "7,paid,1 7,paid,1", listed, nil},
		{"two charges", "7,paid,1 7,paid,2", "succeeded twice", nil},
		{"no success", "7,captured,1", `rows with "captured" fit neither`, nil},
		{"uppercase status", "7,PAID,1", listed, nil},
		{"empty cell", "7,paid,", "for its response", nil},
		{"unmatched", "7,paid,1 x,paid,2", `line 3 matches no key: id="2" ref="x" status="paid"`, nil},
		{"unmatched and pending", "7,paid,1 x,pending,2", "add --unmatched=1 ", nil},
		{"no reference", "7,paid,1 ,paid,2", "add --unmatched=1 ", nil},
		{"unmatched and forced", "7,paid,1 x,paid,2", "add --unmatched=1 ", func(c flags, _ record) { c.Force = true }},
		{"unmatched and accepted", "7,paid,1 x,paid,2", listed, accept(1)},
		{"more unmatched than accepted", "7,paid,1 x,paid,2 y,paid,3", "add --unmatched=2 ", accept(1)},
		{"ambiguous and accepted", "7,paid,1 7,paid,2", "ambiguous rows: 1", accept(1)},
		{"letter case", "B,paid,1", "spelled differently", nil},
		{"unmatched without a list", "7,paid,1 x,paid,2", withheld, func(c flags, _ record) { c.Remaining = "" }},
		{"all rows", "7,,1 Total,,", listed, func(c flags, _ record) { c.Succeeded = []string{"all"} }},
		{"contradiction", "", "fits both", func(c flags, _ record) { c.Failed = []string{"id=1"} }},
		{"lost zeros", "", ambiguous, func(_ flags, b record) { b.Key = "007" }},
		{"lost digits", "1234567890123450,paid,1", "spelled", func(_ flags, b record) { b.Key = "1234567890123456" }},
		{"two tenants", "", ambiguous, func(_ flags, b record) { b.Key, b.Tenant = "7", "bob" }},
		{"two scopes", "", ambiguous, func(_ flags, b record) { b.Key, b.Scope = "7", "s" }},
		{"tenant in the row", "ann:7,paid,1", "[7] [7] [] <nil>", func(c flags, b record) {
			b.Key, b.Tenant, c.By = "7", "bob", []string{"ref={tenant}:{key}"}
		}},
		{"plain ID", "e1,paid,1", "] [7] [] <nil>", func(_ flags, b record) { b.Key, b.Scope = stored.DerivedKey(`"e1"`), "body:/id" }},
		{"completed", "b,paid,1", "[] [7] [] <nil>", func(_ flags, b record) { b.State = onced.StateCompleted }},
		{"earlier payment", "A,paid,1", ambiguous, sameOrder},
		{"earlier decline", "A,paid,1", withheld, func(c flags, b record) { sameOrder(c, b); b.Declined = true }},
		{"paid by a job", "A,paid,1", ambiguous, func(c flags, b record) { sameOrder(c, b); b.Route = "job" }},
		{"refund of the order", "A,paid,1", withheld, func(c flags, b record) {
			sameOrder(c, b)
			b.Route, b.Subject.Pays.Name = "refund", "refund"
		}},
		{"no order", "A,paid,1", withheld, func(c flags, b record) { c.By, b.Subject = []string{"ref={order}"}, nil }},
		{"erased", "A,paid,1", withheld, func(c flags, b record) { c.By, b.ErasedAt = []string{"ref={order}"}, noon }},
		{"step", "", withheld, func(_ flags, b record) { b.Step = &onced.Step{Key: "7"} }},
		{"two routes", "", "several routes", func(_ flags, b record) { b.Route = "mail" }},
		{"no route", "", "no route", func(c flags, b record) { c.AllTenants, c.Tenant, b.Tenant, b.Route = false, "bob", "bob", "" }},
		{"another tenant's row", "", ambiguous, func(c flags, b record) { c.AllTenants, c.Tenant, b.Key, b.Tenant = false, "ann", "7", "bob" }},
		{"fees", "7,paid,1 b,no,2 ,due,fee", listed, func(c flags, _ record) { c.Failed = append(c.Failed, "id=fee") }},
		{"a success is missing", "", "1  successful keys have no row", completed(201, noon, false)},
		{"swapped statuses", "7,paid,1 b,no,2", "only failed rows", completed(201, noon, false)},
		{"a decline with 200", "7,paid,1 b,no,2", withheld, completed(200, noon, true)},
		{"a decline is missing", "", withheld, completed(402, noon, false)},
		{"a later success is missing", "", withheld, completed(201, noon.Add(2*time.Hour), false)},
		{"two services", "", withheld, func(_ flags, b record) { b.Service = "other" }},
		{"earlier", "", withheld, func(_ flags, b record) { b.CreatedAt = noon.Add(-2 * time.Hour) }},
		{"imported", "", withheld, func(_ flags, b record) { b.Imported = true }},
		{"gap", "", withheld, func(_ flags, b record) { b.GapQuietAt = noon }},
		{"later", "", withheld, func(_ flags, b record) { b.ProbeAfter = 61 * time.Minute }},
		{"no time limit", "", withheld, func(_ flags, b record) { b.ProbeAfter = 0 }},
		{"short stated limit", "", listed, func(c flags, b record) { b.ProbeAfter, c.OlderThan = 0, time.Minute }},
		{"long stated limit", "", withheld, func(c flags, b record) { b.ProbeAfter, c.OlderThan = 0, 2*time.Hour }},
		{"stated limit at a gateway", "", withheld, func(c flags, _ record) { c.OlderThan = 2 * time.Hour }},
		{"no zone", "", "zones", func(c flags, _ record) { c.Covers = "2020-01-31 11:00,2020-01-31 13:00" }},
		{"old file", "", "saved before END", func(c flags, _ record) { c.Covers = "2020-01-31 11:00Z,2020-01-31 14:01Z" }},
	} {
		records := []onced.Record{
			unknownKey(1, "7", "A"), unknownKey(2, "b", "B"), succeededKey("old", -time.Minute), succeededKey("new", 5*time.Minute),
		}
		rows := cmp.Or(test.rows, "7,paid,1")
		c := reportCommand()
		if test.change != nil {
			test.change(c, &records[1])
		}
		if test.name != "no success" {
			ids := strings.NewReplacer("ref=", " ", "{tenant}", "ann", "{key}", "ID", "{order}", "ID").Replace(c.By[0])
			rows += strings.Replace(ids, "ID", "old,paid,8", 1) + strings.Replace(ids, "ID", "new,paid,9", 1)
		}
		if got := decide(t, c, rows, records); !strings.Contains(got, test.want) {
			t.Errorf("%s: got %s, want %s", test.name, got, test.want)
		}
	}
}

var noon = onced.InstantOf(time.Date(2020, 1, 31, 12, 0, 0, 0, time.UTC))

// unknownKey returns a payment that became unknown at noon, and can run for another minute.
func unknownKey(token onced.Token, key onced.Key, order string) onced.Record {
	return onced.Record{
		ID: onced.ID{Tenant: "ann", Key: key}, Token: token, State: onced.StateUnknown, Route: "pay",
		CreatedAt: noon, ReportedUnknownAt: noon, ProbeAfter: time.Minute,
		Subject: &onced.Subject{Labels: map[string]string{"order": order}, Pays: onced.OrderGuard{Label: "order"}},
	}
}

// succeededKey returns a payment that began at a time relative to noon, and took a second. Its key is also its order.
func succeededKey(key onced.Key, began time.Duration) onced.Record {
	r := unknownKey(0, key, string(key))
	r.State, r.Response = onced.StateCompleted, &onced.Response{Status: 201}
	r.CreatedAt, r.CompletedAt = noon.Add(began), noon.Add(began+time.Second)
	return r
}

// reportCommand returns the flags for a report that covers an hour on both sides of noon.
func reportCommand() *keysResolve {
	return &keysResolve{manyKeys: manyKeys{AllTenants: true}, reportFlags: reportFlags{
		By: []string{"ref={key}"}, Succeeded: []string{"status=paid"}, Failed: []string{"status=no"},
		Remaining: "list", Covers: "2020-01-31 11:00 UTC, 2020-01-31 14:00+01",
	}}
}

// storedRecords is a cluster that can only return records.
type storedRecords struct {
	onced.Keeper
	records []onced.Record
}

func (k storedRecords) Get(_ context.Context, r onced.GetRequest) (onced.Record, error) {
	record := k.records[slices.IndexFunc(k.records, func(stored onced.Record) bool { return stored.ID == r.ID })]
	if record.Owner == "unreachable" {
		return onced.Record{}, errors.New("the node does not respond")
	}
	return record, nil
}

// decide describes what the command would do with the records. The report has the rows, and was saved two hours after noon.
func decide(t *testing.T, c *keysResolve, rows string, records []onced.Record) string {
	c.Report = writeFile(t, strings.ReplaceAll("ref,status,id "+rows, " ", "\n"))
	saved := noon.Add(2 * time.Hour).Time()
	if err := os.Chtimes(c.Report, saved, saved); err != nil {
		t.Fatal(err)
	}
	var stderr strings.Builder
	p := c.newReport(&cli.App{Ctx: t.Context(), Stderr: &stderr}, nil)
	for _, r := range records {
		if c.selects(r, time.Now()) {
			p.selected = append(p.selected, r)
		}
	}
	if err := cmp.Or(p.readPeriod(), p.readRows(&onced.Response{Body: []byte("{id}")})); err != nil {
		return err.Error()
	}
	p.compare(records)
	p.assignRows()
	err := p.findRemaining(storedRecords{records: records})
	keys := func(records []onced.Record) (keys []onced.Key) {
		for _, r := range records {
			keys = append(keys, r.Key)
		}
		return keys
	}
	return fmt.Sprintln(keys(p.happened), keys(p.remaining), keys(p.unproven), err, &stderr) + p.summary()
}

func TestFillResponse(t *testing.T) {
	cells := map[string]string{"Full name": `"A" \ {n}`, "n": "12.50", "local": "12,50", "json": `{"a":1}`}
	for _, test := range []struct{ kind, body, want string }{
		{"application/json", `{"a":"to {Full name}","b":{"c":{n}},"d":{}}`, `{"a":"to \"A\" \\ {n}","b":{"c":12.50},"d":{}}`},
		{"application/json", `{json}`, `{"a":1}`},
		{"application/json", `[{local}]`, "error"},
		{"text/plain", `"{Full name}" {local}`, `""A" \ {n}" 12,50`},
	} {
		headers := []onced.Header{{Name: "Location", Value: "/{n}"}, {Name: "Content-Type", Value: test.kind}}
		response, err := fillResponse(&onced.Response{Headers: headers, Body: []byte(test.body)}, func(c string) string { return cells[c] })
		got := string(response.Body)
		if err != nil {
			got = "error"
		}
		if got != test.want || response.Headers[0].Value != "/12.50" {
			t.Errorf("%s: got %s with %v, want %s", test.body, got, response.Headers, test.want)
		}
	}
}

// TestSameKeysFlags verifies that the printed command selects steps, which a command without --step skips.
func TestSameKeysFlags(t *testing.T) {
	parsed, err := kong.Must(new(keysResolve)).Parse([]string{
		"--step=it's $a", "--all-tenants", "--ca=my ca.pem", "--token=secret", "--yes", "--outcome=completed", "--reason=r",
	})
	if err != nil {
		t.Fatal(err)
	}
	if got, want := sameKeysFlags(parsed), ` --step='it'\''s $a' --all-tenants --ca='my ca.pem'`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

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

// TestRowsWithOneIDShareTheirRecords has as many rows as keys, all for the same order.
func TestRowsWithOneIDShareTheirRecords(t *testing.T) {
	allocations := func(count int) float64 {
		var records []onced.Record
		for i := range count {
			records = append(records, unknownKey(onced.Token(i+1), onced.Key(fmt.Sprint(i)), "A"))
		}
		return testing.AllocsPerRun(1, func() {
			c := reportCommand()
			c.By = []string{"ref={order}"}
			got := decide(t, c, strings.Repeat("A,paid,1 ", count), records)
			if want := fmt.Sprint("[] [] [] ambiguous rows: ", count); !strings.HasPrefix(got, want) {
				t.Errorf("got %.200s, want %s", got, want)
			}
		})
	}
	if few, many := allocations(50), allocations(500); many > 15*few {
		t.Errorf("ten times the input takes %.0f times the allocations", many/few)
	}
}
