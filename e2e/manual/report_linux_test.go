//go:build e2e

package manual

import (
	"fmt"
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/e2e/internal/rig"
)

// awaitReportEnd returns a time by which attempts with a timeout of a millisecond have ended. It also waits for the
// clock of the file system, which lags.
func awaitReportEnd(t *testing.T) string {
	end := time.Now().Add(150 * time.Millisecond) // onced allows for a clock error of 100 ms.
	for tick := time.Tick(20 * time.Millisecond); ; <-tick {
		info, err := os.Stat(rig.WriteFile(t, ""))
		if err != nil {
			t.Fatal(err)
		}
		if info.ModTime().After(end) {
			return end.Format(time.RFC3339Nano)
		}
	}
}

// TestReportSettlesAnIncident runs the two commands of docs/troubleshooting.md for more keys than fit on a page.
func TestReportSettlesAnIncident(t *testing.T) {
	t.Parallel()
	g, o := newGuide(t), rig.NewOperator(t)
	g.exports = "export " + strings.Join(o.Env(), " ")
	report := "\ufeffPayments\n\n" + g.find(g.blocks("csv"), "Charge")
	report = strings.ReplaceAll(report, "order-", "t0:order-") + "ch_9,t0:order-9,pending\n"
	succeed := func(key string) {
		r := onced.ReserveRequest{ID: onced.ID{Tenant: "t0", Key: onced.Key(key)}, Fingerprint: "f", Route: "POST /charge"}
		rig.OrdersAt(t, o.Node.API, o.Token).Finish(r, http.StatusCreated)
		report += fmt.Sprintf("ch_%s,t0:%[1]s,paid\n", key)
	}
	succeed("before")
	for i := range 11 {
		o.LeaveUnknown(t, fmt.Sprint("t", i), "", "POST /charge", 100)
		report += fmt.Sprintf("ch_t%d,t%[1]d:order-1,paid\n", i)
	}
	end := awaitReportEnd(t)
	succeed("after")
	command := strings.NewReplacer("2027-01-31 15:00", "2020-01-31 15:00", "2027-01-31 17:00 UTC", end,
		"{key}", "{tenant}:{key}").Replace(g.command("onced keys resolve --report")) + " --older-than 1ms --yes "
	g.write(1, g.dir+"/charges.csv", strings.ReplaceAll(report+"Total,14\n", ",", ";"))
	for _, run := range []struct {
		flags, want string
		hasList     bool
	}{
		{"--dry-run", `order-7  201  {"id":"ch_7"}`, false},
		{"--remaining charges.csv", "is not a list of keys", false},
		{"--report charges.csv", "join the files", false},
		{"--outcome released", "--outcome completed", false},
		{"--token " + o.Gateway, "12 failed", false},
		{"", "12 settled", true},
		{"--by 'Charge={key}'", "matches no key", false},
		{"", "\n0 settled", true},
	} {
		out, _ := g.shell(1, command+run.flags)
		if _, err := os.Stat(g.dir + "/keys.json"); !strings.Contains(out, run.want) || (err == nil) != run.hasList {
			t.Fatalf("%+v: %v\n%s", run, err, out)
		}
	}
	o.Run(t, "keys", "resolve", "--tenant=t3", "order-0", "--outcome=released", "--reason=r")
	o.LeaveUnknown(t, "t3", "", "POST /charge", 1) // The report does not cover this attempt.
	g.run(1, "onced keys resolve --from", "1,086 settled, 1 changed", "keys.json", "keys.json --yes")
	rig.WantFields(t, o.Run(t, "keys", "list", "--all-tenants", "--state=unknown"), "t0 order-9\nt3 order-0\n2 records")
	rig.WantText(t, o.Run(t, "keys", "get", "--tenant=t9", "order-1"), "ch_t9")
}

func TestReportSettlesOrders(t *testing.T) {
	t.Parallel()
	o := rig.OrdersAt(t, rig.StartNode(t, nil).API, "")
	var report string
	succeed := func(order string) {
		o.Finish(o.Answered(rig.Paying("acme", "click-"+order, order), onced.OrderUnpaid), http.StatusSeeOther)
		report += fmt.Sprintf(`{"amount":1,"paid":true,"metadata":{"order":%q}}`+"\n", order)
	}
	succeed("before")
	for i := range 200 {
		r := rig.Paying("acme", fmt.Sprint("click-", i), fmt.Sprint("A-", i))
		r.Timeout = time.Millisecond
		o.Finish(o.Answered(r, onced.OrderUnpaid), 0)
		if i%10 == 0 {
			report += fmt.Sprintf(`{"amount":%d,"paid":true,"metadata":{"order":"A-%[1]d"}}`+"\n", i)
		}
	}
	end, list := awaitReportEnd(t), t.TempDir()+"/keys.json"
	succeed("after")
	out := o.Run("keys", "resolve", "--tenant=acme", "--report", rig.WriteFile(t, report), "--by=metadata.order={order}",
		"--succeeded=paid=true", "--outcome=completed", "--reason=r", "--status=201", `--body={"amount":{amount}}`,
		"--header=Content-Type: application/json", "--covers=2020-01-31 00:00Z,"+end, "--remaining", list, "--yes")
	if strings.Count(out, "order=A-") != 20 {
		t.Errorf("the output does not name 20 orders:\n%s", out)
	}
	rig.WantText(t, o.Run("keys", "resolve", "--from", list, "--outcome=released", "--reason=r", "--yes"), "180 settled")
	rig.WantText(t, o.Run("keys", "get", "A-190", "--tenant=acme"), `{"amount":190}`)
	o.Want(onced.CodeGuardDone, o.Answered(rig.Paying("acme", "again", "A-190"), onced.OrderUnpaid))
	o.Want("", o.Answered(rig.Paying("acme", "first", "A-191"), onced.OrderUnpaid))
}

// TestReportWithoutEvidence follows the advice of the command for a report that has a foreign charge, and lacks its oldest
// row. The keys are those of a middleware without a lookup, whose successes are redirects.
func TestReportWithoutEvidence(t *testing.T) {
	t.Parallel()
	g, o := newGuide(t), rig.NewOperator(t)
	g.exports = "export ONCED_TOKEN=" + o.Token
	const tenant = "ann@shop"
	finish := func(key onced.Key, status int) {
		r := onced.ReserveRequest{ID: onced.ID{Tenant: tenant, Key: key}, Fingerprint: "f", Route: "POST /charge", Timeout: 10 * time.Minute}
		rig.OrdersAt(t, o.Node.API, o.Token).Finish(r, status)
	}
	finish("before", http.StatusSeeOther)
	finish("charged", 0)
	finish("lost", 0)
	end := awaitReportEnd(t)
	finish("after", http.StatusSeeOther)
	g.write(1, g.dir+"/charges.csv", "Charge,Reference,Status\nch_1,charged,paid\nch_2,,paid\nch_3,after,paid\n")
	command := strings.NewReplacer("2027-01-31 15:00", "2020-01-31 15:00", "2027-01-31 17:00 UTC", end,
		"--all-tenants", "--tenant "+tenant, "keys.json", shellQuote("it's $(touch pasted); `false`")).
		Replace(g.command("onced keys resolve --report")) + " --yes --nodes " + o.Node.API
	list := g.dir + "/it's $(touch pasted); `false`"
	var out string
	for _, run := range []struct {
		flags, want       string
		hasCommand, fails bool
	}{
		{" --older-than 1ms --force", `line 3 matches no key: Charge="ch_2" Reference=""`, false, true},
		{" --unmatched=9 --older-than 1h --dry-run", "skipped 2 keys younger than --older-than", false, false},
		{" --unmatched=1 --older-than 1ms --dry-run", "1  successful keys have no row", false, false},
		{" --unmatched=1 --older-than 1ms --force", "1 settled", true, false},
		{" --unmatched=1", "1  keys stay unknown, because they have no time limit", false, true},
		{" --unmatched=1 --older-than 1ms --token " + o.Token, "the report seems incomplete", true, true},
	} {
		var failure error
		out, failure = g.shell(1, command+run.flags)
		if (failure != nil) != run.fails {
			t.Errorf("%+v: the command ended with %v\n%s", run, failure, out)
		}
		_, err := os.Stat(list + ".unproven")
		if !strings.Contains(out, run.want) || strings.Contains(out, "--from=") != run.hasCommand || (err == nil) != run.hasCommand {
			t.Fatalf("%+v: %v\n%s", run, err, out)
		}
	}
	rig.WantText(t, o.Run(t, "keys", "resolve", "--from", list, "--outcome=released", "--reason=r", "--yes"), "No unknown keys match")
	rig.WantText(t, o.Run(t, "keys", "get", "--tenant", tenant, "lost"), "make sure that no process is still running")

	printed := regexp.MustCompile(`onced keys resolve --from.*`).FindString(out)
	if strings.Contains(printed, o.Token) || strings.Contains(printed, "--yes") {
		t.Errorf("the command has the token, or does not ask: %s", printed)
	}
	out, err := g.shell(1, printed+" --yes")
	if _, pasted := os.Stat(g.dir + "/pasted"); err != nil || pasted == nil || !strings.Contains(out, "1 settled") {
		t.Fatalf("%s: %v\n%s", printed, err, out)
	}
	rig.WantText(t, o.Run(t, "keys", "get", "--tenant", tenant, "charged"), "ch_1")
}

// TestReportWithChangesAndTotals runs the documented commands on a report in PayPal's form, with a row for each change.
func TestReportWithChangesAndTotals(t *testing.T) {
	t.Parallel()
	g, o := newGuide(t), rig.NewOperator(t)
	g.exports = "export " + strings.Join(o.Env(), " ")
	finish := func(key onced.Key, status int) {
		r := onced.ReserveRequest{ID: onced.ID{Tenant: "acme", Key: key}, Fingerprint: "f", Route: "POST /charge"}
		rig.OrdersAt(t, o.Node.API, o.Token).Finish(r, status)
	}
	finish("before", http.StatusCreated)
	for _, key := range []onced.Key{"charged", "open", "8"} { // 8 is also the number of rows.
		finish(key, 0)
	}
	end := awaitReportEnd(t)
	finish("after", http.StatusCreated)
	g.write(1, g.dir+"/charges.csv", `"RH",2027/01/31 17:00:00 +0000,"A","MERCHANT",009
"FH",01
"CH","Reference","Charge","Status"
"SB","before","ch_0","paid"
"SB","charged","ch_1","paid"
"SB","charged","ch_1","received"
"SB","open","ch_2","declined"
"SB","open","ch_3","received"
"SB","8","ch_4","received"
"SB","8","ch_4","declined"
"SB","after","ch_5","paid"
"SF","USD",3000,0,0,90
"SC",8
"RF","USD",3000,0,0,90
"RC",8
"FF",8
`)
	g.run(1, "onced keys resolve --report", "1 settled", "2027-01-31 15:00", "2020-01-31 15:00", "2027-01-31 17:00 UTC", end,
		"--remaining", "--payment Charge --older-than 1ms --yes --remaining")
	g.run(1, "onced keys resolve --from", "1 settled", "keys.json", "keys.json --yes")
	rig.WantFields(t, o.Run(t, "keys", "list", "--all-tenants", "--state=unknown"), "acme open\n1 record")
	rig.WantText(t, o.Run(t, "keys", "get", "--tenant=acme", "charged"), "ch_1")
}
