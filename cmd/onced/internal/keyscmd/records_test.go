package keyscmd

import (
	"regexp"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/internal/admin"
)

// TestUnknownRecord verifies that a key is not released while its operation may still be running, and that a gateway
// has time to settle it.
func TestUnknownRecord(t *testing.T) {
	for _, tc := range []struct {
		since time.Duration
		want  string
	}{
		{10 * time.Second, "because the operation may still be running"},
		{time.Minute, "wait a few minutes if a lookup runs in the background; otherwise, check"},
		{time.Hour, "check whether the operation happened"},
	} {
		unknown := onced.InstantOf(time.Now().Add(-tc.since))
		var b strings.Builder
		err := printRecord(&cli.App{Stdout: &b}, new(cli.ClusterFlags), onced.Record{
			State: onced.StateUnknown, Service: "s", Lease: 30 * time.Second, LeaseExpiresAt: unknown.Add(25 * time.Second),
			Timeout: 30 * time.Second, ProbeAfter: 30 * time.Second, ReportedUnknownAt: unknown,
		}, admin.KeyHistory{})
		if got := b.String(); err != nil || !strings.Contains(got, tc.want) || strings.Contains(got, "lease") {
			t.Errorf("after %s: %v, want %q in\n%s", tc.since, err, tc.want, got)
		}
		next := regexp.MustCompile(`(?m)^to do +wait until ` + unknown.Add(30*time.Second).Time().Format(time.DateOnly))
		if tc.since == 10*time.Second && !next.MatchString(b.String()) {
			t.Errorf("%s is missing in\n%s", next, &b)
		}
	}
}

// TestWideTable verifies that a table of long texts has at most 120 columns, and shows both ends of each key.
func TestWideTable(t *testing.T) {
	var b strings.Builder
	list := recordList{w: &b, tenants: true, oneState: true}
	err := list.print([]onced.Record{
		{ID: onced.ID{Tenant: "acme", Key: onced.Key("first-" + strings.Repeat("x", 200) + "-end")}, State: onced.StateUnknown, Attempt: 1, Route: "POST /accounts/{account}/orders/{order}/charge",
			ReportedUnknownAt: onced.InstantOf(time.Now()), UnknownReason: "the service closed the connection before it responded"},
		{ID: onced.ID{Tenant: "globex", Key: "k"}, State: onced.StateUnknown, Attempt: 1, ReportedUnknownAt: onced.InstantOf(time.Now())},
	})
	if err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(b.String(), "\n")
	for _, line := range lines {
		if utf8.RuneCountInString(line) > 120 {
			t.Errorf("line of %d columns: %s", utf8.RuneCountInString(line), line)
		}
	}
	for _, text := range []string{"acme", "first-xxx", "x-end", "POST /accounts/", "/charge", "(0s)", "the service"} {
		if !strings.Contains(lines[1], text) {
			t.Errorf("%q is missing in\n%s", text, &b)
		}
	}
	if strings.Contains(lines[0], "SCOPE") || strings.Contains(lines[0], "ATTEMPT") || strings.Contains(lines[0], "STATE") {
		t.Errorf("the table has empty columns:\n%s", &b)
	}
}

// TestColumnsOfPages verifies that the header is repeated only if the columns change.
func TestColumnsOfPages(t *testing.T) {
	var b strings.Builder
	list := recordList{w: &b}
	for _, scope := range []string{"", "", "s"} {
		if err := list.print([]onced.Record{{ID: onced.ID{Key: "k", Scope: scope}, State: onced.StateCompleted}}); err != nil {
			t.Fatal(err)
		}
	}
	if strings.Count(b.String(), "KEY") != 2 || strings.Count(b.String(), "SCOPE") != 1 {
		t.Error(b.String())
	}
}

// TestSelectWithWrongClock verifies that the clock of the operator's machine matters only with --older-than.
func TestSelectWithWrongClock(t *testing.T) {
	now := time.Now()
	record := onced.Record{State: onced.StateUnknown, ReportedUnknownAt: onced.InstantOf(now.Add(time.Minute))}
	for olderThan, want := range map[time.Duration]bool{0: true, time.Second: false} {
		c := keysResolve{manyKeys: manyKeys{OlderThan: olderThan}}
		if got := c.selects(record, now); got != want {
			t.Errorf("--older-than %s: got %t, want %t", olderThan, got, want)
		}
	}
}

func TestAdviceForALostResult(t *testing.T) {
	id := onced.ID{Tenant: "ann", Key: "k"}
	for step, r := range map[string]onced.Record{
		"charge": {ID: id, State: onced.StateCompleted, Step: &onced.Step{Name: "charge", Key: "k"}, Response: &onced.Response{BodyOmitted: true}},
		"NAME":   {ID: id, State: onced.StateUnknown, Unfinished: true, Operation: &onced.Progress{}, UnknownReason: "its result was not kept"},
	} {
		var b strings.Builder
		err := printRecord(&cli.App{Stdout: &b}, new(cli.ClusterFlags), r, admin.KeyHistory{})
		if want := "onced keys resolve --tenant=ann k --step=" + step + " --outcome completed --result"; err != nil || !strings.Contains(b.String(), want) {
			t.Errorf("%v, want %q in\n%s", err, want, &b)
		}
	}
}
