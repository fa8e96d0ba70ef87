//go:build e2e

package keys

import (
	"fmt"
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/e2e/internal/rig"
)

func TestCheckOrders(t *testing.T) {
	t.Parallel()
	o := rig.OrdersAt(t, rig.StartNode(t, nil).API, "")
	env := []string{"ONCED_NODES=" + o.API}
	for i := range 29 {
		order := fmt.Sprint("A-", i)
		o.Finish(o.Answered(rig.Paying(fmt.Sprint("t", i%3), fmt.Sprint("k", i), order), onced.OrderUnpaid), 0)
		o.Want(onced.CodeGuardDone, o.Answered(rig.Paying("acme", "retry", order), onced.OrderPaid))
	}
	o.Finish(o.Answered(rig.Paying("acme", "confirmed", "B-1"), onced.OrderUnpaid), 201)
	rig.AwaitStatus(t, rig.ExitDone, "29 orders are unconfirmed", "--nodes", o.API)
	if status := o.Run("status", "--output=json"); strings.Contains(status, "A-28") || !strings.Contains(status, "key_digest") {
		t.Errorf("the status must have digests instead of orders:\n%s", status)
	}
	rig.WantOutput(t, env, "keys list --unconfirmed --limit=10", rig.ExitDone, "customer=c-k28 order=A-28", "29 records")
	if list := o.Run("keys", "list", "--unconfirmed", "--output=json"); strings.Contains(list, "expires_at") {
		t.Errorf("an unconfirmed order does not expire:\n%s", list)
	}

	rig.WantOutput(t, env, "keys check --all --yes", rig.ExitRefused, "--reason")
	rig.WantOutput(t, env, "keys check --reason=r --yes", rig.ExitRefused, "name the orders, or use --all")
	rig.WantOutput(t, env, "keys check --all --reason=r", rig.ExitRefused, "nothing was changed")
	rig.WantOutput(t, env, "keys check --all --dry-run --tenant=t2", rig.ExitDone, "This marks 9 orders")
	rig.WantOutput(t, env, "keys check A-4 B-1 --reason=r --yes", rig.ExitFailed, "B-1 is not an unconfirmed order")
	rig.WantOutput(t, env, "keys check c-k4 --reason=r --yes", rig.ExitFailed, "c-k4 is not an unconfirmed order")
	o.Fail("empty", "keys", "check", "", "--reason=r", "--yes")
	for range 2 {
		rig.WantOutput(t, env, "keys check A-1 k1 k2 --reason=first --yes", rig.ExitDone, "2 checked, 0 changed")
	}
	rig.WantOutput(t, env, "keys check A-1 A-3 --reason=second --yes", rig.ExitDone,
		"1 checked, 1 changed", "skipped k1 of t1", `with the reason "first"`)
	rig.WantText(t, o.Run("keys", "get", "A-1"), "checked by")
	o.RunErase(rig.ExitDone, "", "k0", "--tenant=t0", "--reason=r")

	moved := rig.OrdersAt(t, rig.StartNode(t, nil).API, "")
	moved.Run("import", "jsonl", rig.WriteFile(t, o.Run("export", "-")))
	for _, cluster := range []rig.Orders{o, moved} {
		rig.WantText(t, cluster.Run("keys", "check", "--all", "--reason=shipped", "--yes"), "25 checked, 0 changed")
		cluster.WantListed("", "--unconfirmed")
		cluster.Want(onced.CodeGuardDone, cluster.Answered(rig.Paying("acme", "again", "A-7"), onced.OrderUnpaid))
	}
}
