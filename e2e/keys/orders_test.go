//go:build e2e

package keys

import (
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/e2e/internal/rig"
)

func TestGetOrder(t *testing.T) {
	t.Parallel()
	api := rig.StartNode(t, nil).API
	o := rig.OrdersAt(t, api, "")
	o.Finish(o.Answered(rig.Paying("guest", "3ds", "shop", "A-1042"), onced.OrderUnpaid), http.StatusOK)
	o.Finish(o.Answered(rig.Paying("acme", "card", "shop", "A-1042"), onced.OrderFailed), http.StatusCreated)
	o.Finish(o.Answered(rig.Paying("acme", "lost", "Ü 2"), onced.OrderUnpaid), 0)
	unproven := rig.Paying("acme", "unproven", "3")
	unproven.Pays.Proof = false
	o.Finish(o.Answered(unproven, onced.OrderUnpaid), 0)
	once := rig.Guarded("acme", "once", "POST /pay", "4")
	once.Tombstone = time.Hour
	o.Finish(once, http.StatusCreated)
	record, err := o.Get(t.Context(), onced.GetRequest{ID: once.ID})
	if err != nil {
		t.Fatal(err)
	}
	for number, texts := range map[string][]string{
		"A-1042":      {"payment failed  ", "#2: It blocks new keys for order shop/A-1042. The block ends at 20", "onced keys get --tenant=acme card"},
		"shop/A-1042": {"or when the lookup says failed. After that, the lookup alone decides"},
		"Ü 2":         {"pays order, with proof, under the name payment", "when a lookup of the order after 20"},
		"3":           {"without proof", "when an operator releases this key"},
		"4":           {"at " + record.ExpiresAt.Add(time.Hour).Time().Format(time.DateTime)},
	} {
		got := o.Run("keys", "get", number)
		for _, text := range texts {
			rig.WantText(t, got, text)
		}
	}
	rig.WantText(t, o.Run("keys", "get", "A-1042", "--tenant=guest"), "#2: It blocks")
	rig.WantFields(t, o.Run("keys", "get", "3ds", "--tenant=guest"), "standing The payment has failed")
	o.Fail("key_not_found", "keys", "get", "A-1042", "--tenant=globex")
	o.Fail("key_not_found", "keys", "get", "c-card")
	o.Fail("onced keys list --label=A-1042", "keys", "get", "A-1042", "--output=json")
	o.Finish(rig.Guarded("globex", "4", "POST /pay", "5"), http.StatusCreated)
	o.Fail("also the number of an order", "keys", "get", "4")

	o.Want(onced.CodeGuardDone, o.Answered(rig.Paying("acme", "new", "3"), onced.OrderPaid))
	rig.AwaitStatus(t, rig.ExitDone, "onced keys list --unconfirmed", "--nodes", api)
	got := o.Run("keys", "get", "3")
	rig.WantText(t, got, "Check the order in your service")
	rig.WantText(t, got, "after an operator has checked the order")
	rig.WantText(t, o.Run("keys", "list", "--tenant=acme"), "stays until it is checked")
	rig.WantFields(t, got, "summary The lookup said that the order is paid\nnext A retry now receives guard_already_done.")
	got += o.Run("keys", "get", "3", "--output=json") + o.Run("import", "jsonl", "--dry-run", rig.WriteFile(t, o.Run("export", "-")))
	rig.WantText(t, got, "order paid, kept until an operator checks it")
	for _, wrong := range []string{"status 409", `"status":409`, "found by a lookup", "one_at_a_time"} {
		if strings.Contains(got, wrong) {
			t.Errorf("got %q in\n%s", wrong, got)
		}
	}
}

// TestStoryOfOrder finds a released attempt, a decline, and the payment by the order and by the customer.
func TestStoryOfOrder(t *testing.T) {
	t.Parallel()
	o := rig.OrdersAt(t, rig.StartNode(t, nil).API, "")
	click := func(key string) onced.ReserveRequest {
		return o.Answered(rig.Paying("ann", key, "A-7"), onced.OrderUnpaid)
	}
	o.Finish(click("crashed"), 0)
	if _, err := o.Resolve(t.Context(), onced.ResolveRequest{ID: onced.ID{Tenant: "ann", Key: "crashed"}, Reason: "{time}\nnext forged"}); err != nil {
		t.Fatal(err)
	}
	rig.WantText(t, o.Run("keys", "get", "A-7"), "released")
	o.Finish(click("no-funds"), http.StatusPaymentRequired)
	o.Finish(click("paid"), http.StatusCreated)
	o.Want(onced.CodeGuardDone, click("refused"))
	for _, args := range [][]string{{"get", "A-7"}, {"list", "--label=A-7"}, {"list", "--account=ann"}} {
		got := o.Run(append([]string{"keys"}, args...)...)
		for _, text := range []string{"released  ", "declined  ", "succeeded, blocks", "#1: The operation may have run in attempt 1, but an operator"} {
			rig.WantText(t, got, text)
		}
	}
	o.WantListed("no-funds paid:after_decline", "--label=A-7") // in JSON
	rig.WantText(t, o.Run("keys", "list", "--tenant=ann", "--state=completed"), "declined")
	got := o.Fail("key_not_found", "keys", "get", "crashed", "--tenant=ann")
	rig.WantFields(t, got, "next A retry now receives guard_already_done, because another key has paid the order.")
	rig.WantText(t, got, `Reason: "{time}\nnext forged"`)
	o.Fail("Refused requests leave no record", "keys", "get", "refused", "--tenant=ann")
}

func TestAllowOrder(t *testing.T) {
	t.Parallel()
	o := rig.OrdersAt(t, rig.StartNode(t, nil).API, "")
	o.Finish(o.Answered(rig.Paying("guest", "3ds", "7"), onced.OrderUnpaid), http.StatusOK)
	o.Finish(o.Answered(rig.Paying("acme", "a", "7"), onced.OrderFailed), http.StatusCreated)
	o.Fail("has failed", "keys", "allow", "3ds", "--tenant=guest", "--reason=r")
	rig.WantFields(t, o.Run("keys", "allow", "--label=7", "--reason=r"),
		"The guard pays:payment now ignores 1 key.\nA new key for order=7 can run once if the lookup says unpaid or failed.")
	o.Finish(o.Answered(rig.Paying("acme", "b", "7"), onced.OrderUnpaid), http.StatusCreated)
	rig.WantText(t, o.Run("keys", "allow", "b", "--tenant=acme", "--reason=r"), "can run once if")
	o.Finish(o.Answered(rig.Paying("acme", "c", "7"), onced.OrderUnpaid), 0)
	rig.WantText(t, o.Run("keys", "resolve", "c", "--tenant=acme", "--outcome=completed", "--status=201", "--reason=r"), "block ends at 20")

	o.Finish(rig.Guarded("acme", "old", "POST /pay", "8"), http.StatusCreated)
	both := rig.Guarded("acme", "both", "POST /pay", "8")
	both.Pays, both.Timeout, both.ObserveGuards = &onced.Payment{Order: []string{"8"}}, time.Minute, true
	o.Finish(both, http.StatusCreated)
	rig.WantFields(t, o.Run("keys", "allow", "both", "--tenant=acme", "--reason=r"), "A new key for order=8 is still refused\nonced keys get --tenant=acme old")
}

// TestEraseOrder moves erased payments to other clusters, while the table has rows of orders.
func TestEraseOrder(t *testing.T) {
	t.Parallel()
	o := rig.OrdersAt(t, rig.StartNode(t, nil).API, "")
	o.Finish(o.Answered(rig.Paying("acme", "paid", rig.CardNumber), onced.OrderUnpaid), http.StatusCreated)
	o.Finish(o.Answered(rig.Paying("acme", "lost", "shop", rig.CardNumber), onced.OrderUnpaid), 0)
	o.Want(onced.CodeGuardInProgress, o.Answered(rig.Paying("acme", "waits", "W-1"), onced.OrderPending))
	o.Answered(rig.Paying("acme", "asks", "W-2"), onced.OrderUnpaid)
	o.RunErase(rig.ExitDone, "Erased 2 records of the tenant acme", "--label", rig.CardNumber, "--reason=r", "--yes")

	exported := o.Run("export", "-")
	if strings.Contains(exported, rig.CardNumber) || strings.Contains(exported, `"*"`) {
		t.Errorf("the export has an order:\n%s", exported)
	}
	imported := rig.OrdersAt(t, rig.StartNode(t, nil).API, "")
	imported.Run("import", "jsonl", rig.WriteFile(t, exported))
	backup, dir := filepath.Join(t.TempDir(), "backup"), t.TempDir()
	o.Run("backup", backup)
	rig.WantOutput(t, nil, "restore --node-id n1 --data-dir "+dir+" "+backup, rig.ExitDone)
	restored := rig.OrdersAt(t, rig.StartNode(t, nil, "--data-dir", dir).API, "")
	for _, o := range []rig.Orders{o, imported} {
		o.Want(onced.CodeGuardDone, o.Answered(rig.Paying("guest", "new", rig.CardNumber), onced.OrderUnpaid))
		o.Want(onced.CodeGuardUnknown, o.Answered(rig.Paying("guest", "new", "shop", rig.CardNumber), onced.OrderFailed))
	}
	for _, o := range []rig.Orders{o, restored} {
		o.WantListed("lost paid", "--all-tenants", "--all", "--limit=1")
		o.WantListed("", "--label=W-1")
		o.WantListed("", "--account=*")
		o.Fail("key_not_found", "keys", "get", "waits")
		rig.WantText(t, o.Run("keys", "get", rig.CardNumber), "The block ends when an operator settles this key")
		o.RunErase(rig.ExitDone, "Erased 1 record of the tenant acme", "--label=W-1", "--reason=r", "--yes")
		o.Fail("nothing was erased", "keys", "erase", "--label=W-1", "--reason=r", "--yes")
	}
}

func TestImportOfOrder(t *testing.T) {
	t.Parallel()
	upstream, _ := rig.CountingUpstream(t)
	node := rig.StartNode(t, nil, "--config", rig.WriteFile(t, rig.RouteConfig(upstream, "POST /refund")+
		"    - {match: 'POST /orders/{order}/pay', pays: {order: 'path:order', lookup: 'GET /orders/{order}'}}\n"))
	rig.WaitForRoute(t, node.API, "")
	for name, warns := range map[string]bool{"payment": false, "payments": true} {
		line := `{"tenant":"acme","key":"` + name + `","response":{"status":201},"labels":{"order":7},"pays":{"label":"order","name":"` + name + `"}}`
		stdout, stderr, code := rig.Invoke(t, nil, "import", "jsonl", rig.WriteFile(t, line), "--nodes", node.API)
		if code != rig.ExitDone || strings.Contains(stderr, "no gateway has the guard") != warns {
			t.Errorf("%s: got the exit code %d, want a warning: %t\n%s%s", name, code, warns, stdout, stderr)
		}
	}
}
