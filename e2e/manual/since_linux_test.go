//go:build e2e

package manual

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/e2e/internal/rig"
)

// TestBulkReleaseSparesAnEarlierIncident runs the command of docs/troubleshooting.md after two incidents. The keys of the
// first one were charged, and their holders report them only during the second.
func TestBulkReleaseSparesAnEarlierIncident(t *testing.T) {
	t.Parallel()
	g, o := newGuide(t), rig.NewOperator(t)
	g.exports = "export " + strings.Join(o.Env(), " ")
	var reserves, reports []string
	for i := range 5 {
		reserves = append(reserves, fmt.Sprintf(`{"op":"reserve","key":"order-%d","fingerprint":"f","route":"POST /charge"}`, i))
	}
	for i, token := range o.Batch(t, "charged", reserves) {
		reports = append(reports, fmt.Sprintf(`{"op":"complete","key":"order-%d","token":%d,"outcome":"unknown","reason":"it crashed"}`, i, token))
	}
	o.Run(t, "keys", "list") // The commands keep the start of the incident apart from the keys.
	start := time.Now().In(time.FixedZone("", -8*3600)).Format(time.RFC3339Nano)
	o.Run(t, "keys", "list")
	o.Batch(t, "charged", reports)
	o.LeaveUnknown(t, "uncharged", "", "POST /charge", 5)

	const release = "onced keys resolve --all-tenants --route"
	summary := g.run(1, release, "OLDEST", "START", "1h", "10m", "1ms --dry-run >/dev/null")
	if !strings.Contains(summary, "it crashed") || !strings.Contains(summary, "did not respond") {
		t.Error("standard error does not show both incidents")
	}
	g.run(1, release, "skipped 5 keys", "START", start, "10m", "1ms --yes --output json >result")
	if got := rig.ReadFile(t, g.dir+"/result"); got != `{"settled":5,"changed":0,"failed":0}`+"\n" {
		t.Errorf("standard output is %q", got)
	}
	for tenant, want := range map[string]int{"charged": 0, "uncharged": 5} {
		const retry = `curl -s "$ONCED_NODES/v1/batch" -H "Authorization: Bearer $ONCED_TOKEN" -H 'Onced-Tenant: %s' --json '{"operations":[%s]}'`
		out, err := g.shell(1, fmt.Sprintf(retry, tenant, strings.Join(reserves, ",")))
		if err != nil || strings.Count(out, `"status":201`) != want {
			t.Errorf("want %d retries of %s to run, got %v: %s", want, tenant, err, out)
		}
	}
	for _, flags := range []string{"--since=", "--since=START", "--since=15:40", "--since=1h order-1"} {
		args := strings.Fields("keys resolve --outcome released --reason r --dry-run " + flags)
		if _, stderr, code := rig.Invoke(t, o.Env(), args...); code != rig.ExitRefused {
			t.Errorf("%s: exit code %d, %s", flags, code, stderr)
		}
	}
}
