package main

import (
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
)

// paying returns the reserve of an operation that pays an order.
func paying(tenant, key string, order ...string) onced.ReserveRequest {
	return onced.ReserveRequest{ID: onced.ID{Tenant: tenant, Key: onced.Key(key)}, Fingerprint: "f", Route: "POST /pay", Timeout: time.Minute,
		Subject: &onced.Subject{Labels: map[string]string{"customer": "c-" + key}}, Pays: &onced.Payment{Order: order, Proof: true}}
}

// answered gets the question about the order of r, and returns r with the answer.
func (o orders) answered(r onced.ReserveRequest, status onced.OrderStatus) onced.ReserveRequest {
	o.t.Helper()
	asked, err := o.Reserve(o.t.Context(), r)
	if err != nil || asked.Question == nil {
		o.t.Fatalf("got %+v, %v; want a question", asked, err)
	}
	r.Pays.Answer = onced.OrderAnswer{Token: asked.Question.Token, Status: status}
	return r
}

func TestGetOrder(t *testing.T) {
	t.Parallel()
	api := startNode(t, nil).api
	o := ordersAt(t, api, "")
	o.finish(o.answered(paying("guest", "3ds", "shop", "A-1042"), onced.OrderUnpaid), http.StatusOK)
	o.finish(o.answered(paying("acme", "card", "shop", "A-1042"), onced.OrderFailed), http.StatusCreated)
	o.finish(o.answered(paying("acme", "lost", "Ü 2"), onced.OrderUnpaid), 0)
	unproven := paying("acme", "unproven", "3")
	unproven.Pays.Proof = false
	o.finish(o.answered(unproven, onced.OrderUnpaid), 0)
	once := guarded("acme", "once", "POST /pay", "4")
	once.Tombstone = time.Hour
	o.finish(once, http.StatusCreated)
	record, err := o.Get(t.Context(), onced.GetRequest{ID: once.ID})
	if err != nil {
		t.Fatal(err)
	}
	for number, texts := range map[string][]string{
		"A-1042":      {"payment failed  ", "#2 blocks new keys for order=shop/A-1042. The block ends at 20", "onced keys get --tenant=acme card"},
		"shop/A-1042": {"or when the lookup says failed; after that, the lookup alone decides"},
		"Ü 2":         {"pays order, with proof, under the name payment", "at the next attempt after 20"},
		"3":           {"without proof", "says paid, or an operator settles this key"},
		"4":           {"at " + record.ExpiresAt.Add(time.Hour).Time().Format(time.DateTime)},
	} {
		got := o.run("keys", "get", number)
		for _, text := range texts {
			wantText(t, got, text)
		}
	}
	wantText(t, o.run("keys", "get", "A-1042", "--tenant=guest"), "#2 blocks")
	wantFields(t, o.run("keys", "get", "3ds", "--tenant=guest"), "payment it has failed")
	o.fail("key_not_found", "keys", "get", "A-1042", "--tenant=globex")
	o.fail("key_not_found", "keys", "get", "c-card")
	o.fail("onced keys list --label=A-1042", "keys", "get", "A-1042", "--output=json")
	o.finish(guarded("globex", "4", "POST /pay", "5"), http.StatusCreated)
	o.fail("also the number of an order", "keys", "get", "4")

	o.want(onced.CodeGuardDone, o.answered(paying("acme", "new", "3"), onced.OrderPaid))
	awaitStatus(t, exitDone, "onced keys list --tenant=acme --digest="+unproven.Digest(), "--nodes", api)
	wantText(t, o.run("keys", "list", "--tenant=acme", "--digest="+unproven.Digest()), "unproven")
	got := o.run("keys", "get", "3")
	wantText(t, got, "check the order in your service")
	wantFields(t, got, "payment the lookup said that the order is paid\nnext a retry gets guard_already_done")
	got += o.run("keys", "get", "3", "--output=json") + o.run("import", "jsonl", "--dry-run", writeFile(t, o.run("export", "-")))
	wantText(t, got, "order paid, kept until")
	for _, wrong := range []string{"status 409", `"status":409`, "found by a lookup", "one_at_a_time"} {
		if strings.Contains(got, wrong) {
			t.Errorf("got %q in\n%s", wrong, got)
		}
	}
}

func TestAllowOrder(t *testing.T) {
	t.Parallel()
	o := ordersAt(t, startNode(t, nil).api, "")
	o.finish(o.answered(paying("guest", "3ds", "7"), onced.OrderUnpaid), http.StatusOK)
	o.finish(o.answered(paying("acme", "a", "7"), onced.OrderFailed), http.StatusCreated)
	o.fail("has failed", "keys", "allow", "3ds", "--tenant=guest", "--reason=r")
	wantFields(t, o.run("keys", "allow", "--label=7", "--reason=r"),
		"The guard pays:payment now ignores 1 key.\nA new key for order=7 can run once if the lookup says unpaid or failed.")
	o.finish(o.answered(paying("acme", "b", "7"), onced.OrderUnpaid), http.StatusCreated)
	wantText(t, o.run("keys", "allow", "b", "--tenant=acme", "--reason=r"), "can run once if")
	o.finish(o.answered(paying("acme", "c", "7"), onced.OrderUnpaid), 0)
	wantFields(t, o.run("keys", "resolve", "c", "--tenant=acme", "--outcome=completed", "--status=201", "--reason=r"), "block ends at 20")

	o.finish(guarded("acme", "old", "POST /pay", "8"), http.StatusCreated)
	both := guarded("acme", "both", "POST /pay", "8")
	both.Pays, both.Timeout, both.ObserveGuards = &onced.Payment{Order: []string{"8"}}, time.Minute, true
	o.finish(both, http.StatusCreated)
	wantFields(t, o.run("keys", "allow", "both", "--tenant=acme", "--reason=r"), "A new key for order=8 is still refused\nonced keys get --tenant=acme old")
}

// TestEraseOrder moves erased payments to other clusters, while the table has rows of orders.
func TestEraseOrder(t *testing.T) {
	t.Parallel()
	o := ordersAt(t, startNode(t, nil).api, "")
	o.finish(o.answered(paying("acme", "paid", cardNumber), onced.OrderUnpaid), http.StatusCreated)
	o.finish(o.answered(paying("acme", "lost", "shop", cardNumber), onced.OrderUnpaid), 0)
	o.want(onced.CodeGuardInProgress, o.answered(paying("acme", "waits", "W-1"), onced.OrderPending))
	o.answered(paying("acme", "asks", "W-2"), onced.OrderUnpaid)
	o.erase(exitDone, "Erased 2 records of the tenant acme", "--label", cardNumber, "--reason=r", "--yes")

	exported := o.run("export", "-")
	if strings.Contains(exported, cardNumber) || strings.Contains(exported, `"*"`) {
		t.Errorf("the export has an order:\n%s", exported)
	}
	imported := ordersAt(t, startNode(t, nil).api, "")
	imported.run("import", "jsonl", writeFile(t, exported))
	backup, dir := filepath.Join(t.TempDir(), "backup"), t.TempDir()
	o.run("backup", backup)
	wantOutput(t, nil, "restore --node-id n1 --data-dir "+dir+" "+backup, exitDone)
	restored := ordersAt(t, startNode(t, nil, "--data-dir", dir).api, "")
	for _, o := range []orders{o, imported} {
		o.want(onced.CodeGuardDone, o.answered(paying("guest", "new", cardNumber), onced.OrderUnpaid))
		o.want(onced.CodeGuardUnknown, o.answered(paying("guest", "new", "shop", cardNumber), onced.OrderFailed))
	}
	for _, o := range []orders{o, restored} {
		o.wantListed("lost paid", "--all-tenants", "--all", "--limit=1")
		o.wantListed("", "--label=W-1")
		o.wantListed("", "--account=*")
		o.fail("key_not_found", "keys", "get", "waits")
		wantText(t, o.run("keys", "get", cardNumber), "The block ends when an operator settles this key")
		o.erase(exitDone, "Erased 1 record of the tenant acme", "--label=W-1", "--reason=r", "--yes")
		o.fail("nothing was erased", "keys", "erase", "--label=W-1", "--reason=r", "--yes")
	}
}

func TestImportOfOrder(t *testing.T) {
	t.Parallel()
	upstream, _ := countingUpstream(t)
	node := startNode(t, nil, "--config", writeFile(t, routes(upstream, "POST /refund")+
		"    - {match: 'POST /orders/{order}/pay', pays: {order: 'path:order', lookup: 'GET /orders/{order}'}}\n"))
	waitForRoute(t, node.api, "")
	for name, warns := range map[string]bool{"payment": false, "payments": true} {
		line := `{"tenant":"acme","key":"` + name + `","response":{"status":201},"labels":{"order":7},"pays":{"label":"order","name":"` + name + `"}}`
		stdout, stderr, code := invoke(t, nil, "import", "jsonl", writeFile(t, line), "--nodes", node.api)
		if code != exitDone || strings.Contains(stderr, "no gateway has the guard") != warns {
			t.Errorf("%s: got the exit code %d, want a warning: %t\n%s%s", name, code, warns, stdout, stderr)
		}
	}
}
