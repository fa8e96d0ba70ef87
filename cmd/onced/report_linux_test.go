package main

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
)

// awaitReportEnd returns a time by which attempts with a timeout of a millisecond have ended. It also waits for the
// clock of the file system, which lags.
func awaitReportEnd(t *testing.T) string {
	end := time.Now().Add(150 * time.Millisecond) // onced allows for a clock error of 100 ms.
	for tick := time.Tick(20 * time.Millisecond); ; <-tick {
		info, err := os.Stat(writeFile(t, ""))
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
	g, o := newGuide(t), newOperator(t)
	g.exports = "export " + strings.Join(o.env(), " ")
	report := "\ufeffPayments\n\n" + g.find(g.blocks("csv"), "Charge")
	report = strings.ReplaceAll(report, "order-", "t0:order-") + "ch_9,t0:order-9,pending\n"
	for i := range 11 {
		o.leaveUnknown(t, fmt.Sprint("t", i), "", "POST /charge", 100)
		report += fmt.Sprintf("ch_t%d,t%[1]d:order-1,paid\n", i)
	}
	command := strings.NewReplacer("2027-01-31 15:00", "2020-01-31 15:00", "2027-01-31 17:00 UTC", awaitReportEnd(t),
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
		{"--token " + o.gateway, "12 failed", false},
		{"", "12 settled", true},
		{"--by 'Charge={key}'", "matches no key", false},
		{"", "\n0 settled", true},
	} {
		out, _ := g.shell(1, command+run.flags)
		if _, err := os.Stat(g.dir + "/keys.json"); !strings.Contains(out, run.want) || (err == nil) != run.hasList {
			t.Fatalf("%+v: %v\n%s", run, err, out)
		}
	}
	o.run(t, "keys", "resolve", "--tenant=t3", "order-0", "--outcome=released", "--reason=r")
	o.leaveUnknown(t, "t3", "", "POST /charge", 1) // The report does not cover this attempt.
	g.run(1, "onced keys resolve --from", "1,086 settled, 1 changed", "keys.json", "keys.json --yes")
	wantFields(t, o.run(t, "keys", "list", "--all-tenants", "--state=unknown"), "t0 order-9\nt3 order-0\n2 records")
	wantText(t, o.run(t, "keys", "get", "--tenant=t9", "order-1"), "ch_t9")
}

func TestReportSettlesOrders(t *testing.T) {
	t.Parallel()
	o := ordersAt(t, startNode(t, nil).api, "")
	var report string
	for i := range 200 {
		r := paying("acme", fmt.Sprint("click-", i), fmt.Sprint("A-", i))
		r.Timeout = time.Millisecond
		o.finish(o.answered(r, onced.OrderUnpaid), 0)
		if i%10 == 0 {
			report += fmt.Sprintf(`{"amount":%d,"paid":true,"metadata":{"order":"A-%[1]d"}}`+"\n", i)
		}
	}
	end, list := awaitReportEnd(t), t.TempDir()+"/keys.json"
	out := o.run("keys", "resolve", "--tenant=acme", "--report", writeFile(t, report), "--by=metadata.order={order}",
		"--succeeded=paid=true", "--outcome=completed", "--reason=r", "--status=201", `--body={"amount":{amount}}`,
		"--header=Content-Type: application/json", "--covers=2020-01-31 00:00Z,"+end, "--remaining", list, "--yes")
	if strings.Count(out, "order=A-") != 20 {
		t.Errorf("the output does not name 20 orders:\n%s", out)
	}
	wantText(t, o.run("keys", "resolve", "--from", list, "--outcome=released", "--reason=r", "--yes"), "180 settled")
	wantText(t, o.run("keys", "get", "A-190", "--tenant=acme"), `{"amount":190}`)
	o.want(onced.CodeGuardDone, o.answered(paying("acme", "again", "A-190"), onced.OrderUnpaid))
	o.want("", o.answered(paying("acme", "first", "A-191"), onced.OrderUnpaid))
}
