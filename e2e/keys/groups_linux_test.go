//go:build e2e

package keys

import (
	"regexp"
	"strings"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
)

// TestSettleAGroup runs the commands that the status prints.
func TestSettleAGroup(t *testing.T) {
	t.Parallel()
	o := rig.NewOperator(t)
	o.LeaveUnknown(t, "acme", "", "POST /charge", 70)
	o.LeaveUnknown(t, "globex", "shop", "POST /charge", 50)
	o.LeaveUnknown(t, "initech", "", "POST /it's/$(x)", 3)
	o.LeaveUnknown(t, "hooli", "", "", 2)
	o.Restart() // A node counts the unknown keys when it starts.
	status := o.Run(t, "status")
	commands := regexp.MustCompile(`(?m)onced (keys list --all-tenants --group ([\da-f-]+))$`).FindAllStringSubmatch(status, -1)
	if len(commands) != 3 || !strings.HasPrefix(status, "healthy\n") || !strings.Contains(status, "120 keys · POST /charge") {
		t.Fatalf("want three groups in\n%s", status)
	}
	o.LeaveUnknown(t, "later", "", "POST /charge", 4)
	for i, want := range []string{"120 records", "3 records", "2 records"} {
		rig.WantFields(t, o.Run(t, strings.Fields(commands[i][1])...), want)
	}
	const release = "keys resolve --all-tenants --outcome released --reason r --yes --group="
	id := commands[0][2]
	for _, command := range []string{release, release + id[:len(id)-1], release + id + " order-1", "keys list --state completed --group " + id} {
		if _, stderr, code := rig.Invoke(t, o.Env(), strings.Fields(command)...); code != rig.ExitRefused {
			t.Errorf("%s: exit code %d, %s", command, code, stderr)
		}
	}
	rig.WantFields(t, o.Run(t, strings.Fields(release+id)...), "120 settled, 0 changed in the meantime, 0 failed")
	rig.WantFields(t, o.Run(t, "keys", "list", "--all-tenants", "--state", "unknown"), "9 records")
}
