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
