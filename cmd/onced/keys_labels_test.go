package main

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/internal/tokens"
	"github.com/onced/onced/internal/wire"
)

// orders runs guarded operations and commands.
type orders struct {
	shop
	*client.Client
}

func ordersAt(t *testing.T, api, token string) orders {
	t.Helper()
	k, err := client.New(client.Config{Nodes: []string{api}, Token: token})
	if err != nil {
		t.Fatal(err)
	}
	return orders{shop{t: t, api: api}, k}
}

// guarded returns the reserve of an operation that can succeed once for an order.
func guarded(tenant, key, route, order string) onced.ReserveRequest {
	return onced.ReserveRequest{ID: onced.ID{Tenant: tenant, Key: onced.Key(key)}, Fingerprint: "f", Route: route,
		Subject: &onced.Subject{Labels: map[string]string{"order": order, "customer": "c-7"}, OncePer: onced.Guard{Label: "order"}}}
}

// finish runs an operation that ends with the status. With 0, its outcome is unknown.
func (o orders) finish(r onced.ReserveRequest, status int) {
	o.t.Helper()
	reserved, err := o.Reserve(o.t.Context(), r)
	if err == nil {
		complete := onced.CompleteRequest{ID: r.ID, Token: reserved.Record.Token, Unknown: status == 0}
		if status != 0 {
			complete.Response = &onced.Response{Status: status}
		}
		_, err = o.Complete(o.t.Context(), complete)
	}
	if err != nil {
		o.t.Fatal(err)
	}
}

// chargeTwice pays for the order A-1042 with a declined card, and then twice while the guard only observes.
func (o orders) chargeTwice(tenant string) {
	o.t.Helper()
	o.finish(guarded(tenant, "pay-z", "POST /pay", "A-1042"), http.StatusPaymentRequired)
	o.finish(guarded(tenant, "pay-m", "POST /pay", "A-1042"), http.StatusCreated)
	again := guarded(tenant, "pay-a", "POST /pay", "A-1042")
	again.ObserveGuards = true
	o.finish(again, http.StatusCreated)
}

// want checks the code that a reserve gets, and leaves its key unused.
func (o orders) want(want onced.Code, r onced.ReserveRequest) {
	o.t.Helper()
	reserved, err := o.Reserve(o.t.Context(), r)
	if onced.CodeOf(err) != want {
		o.t.Fatalf("a new key of %s for %s gets %v, want %q", r.Tenant, r.Route, err, want)
	}
	if err == nil {
		if err := o.Release(o.t.Context(), onced.ReleaseRequest{ID: r.ID, Token: reserved.Record.Token}); err != nil {
			o.t.Fatal(err)
		}
	}
}

// run is like runOK, but accepts progress on standard error.
func (o orders) run(args ...string) string {
	o.t.Helper()
	stdout, stderr, code := invoke(o.t, []string{"ONCED_NODES=" + o.api}, args...)
	if code != exitDone {
		o.t.Fatalf("%q: exit code %d, %s", args, code, stderr)
	}
	return stdout
}

// wantListed checks the keys in the JSON of a list. A repeat is written as KEY:CAUSE.
func (o orders) wantListed(want string, args ...string) {
	o.t.Helper()
	page, err := wire.DecodeSavedList([]byte(o.run(slices.Concat([]string{"keys", "list", "--output=json"}, args)...)), onced.MaxListLimit)
	var got []string
	for _, r := range page.Records {
		if got = append(got, string(r.Key)); r.Repeats != nil {
			got[len(got)-1] += ":" + string(r.Repeats.Cause)
		}
	}
	if err != nil || strings.Join(got, " ") != want {
		o.t.Errorf("%q: got %q, %v; want %s", args, got, err, want)
	}
}

func TestListByLabel(t *testing.T) {
	t.Parallel()
	o, ann := ordersAt(t, startNode(t, nil).api, ""), onced.TenantOf("ann+1@example.com")
	o.chargeTwice(ann)
	o.finish(guarded("globex", "other", "POST /pay", "A-1042"), http.StatusCreated)
	o.finish(guarded(ann, "odd", "POST /pay", "a=b c\u202e"), 0)

	const payments = "pay-z pay-m:after_decline pay-a:same_request"
	o.wantListed(payments+" other", "--label", "order=A-1042")
	o.wantListed(payments+" other", "--label", "A-1042", "--all", "--limit=1")
	o.wantListed(payments, "--label", "A-1042", "--account", "ann+1@example.com")
	o.wantListed("other", "--label", "A-1042", "--tenant", "globex")
	o.wantListed("", "--label", "customer=A-1042")
	o.wantListed("odd", "--label", "=a=b c\u202e")
	o.wantListed("odd", "--label", "c-7", "--state", "unknown")
	o.wantListed("pay-z pay-m pay-a odd", "--account", "ann+1@example.com")

	got := o.run("keys", "list", "--label", "order=A-1042")
	wantFields(t, got, "# STARTED (UTC) TENANT KEY ROUTE STATE LABELS\n#2 repeats #1. The earlier request was declined\n#3 repeats #2. The same request\n4 records")
	wantText(t, got, "completed, blocks, would be refused  customer=c-7 order=A-1042\n")
	wantText(t, o.run("keys", "list", "--label", "c-7"), `order="a=b c\u202e"`)
	_, cursor, _ := strings.Cut(o.run("keys", "list", "--label", "A-1042", "--limit=3"), "--cursor ")
	o.wantListed("other", "--label", "A-1042", "--cursor", strings.TrimSpace(cursor))
	wantFields(t, o.run("keys", "get", "pay-a", "--tenant", ann),
		"label order=A-1042\nguard once_per order, under the name POST /pay\nblocks new keys for order=A-1042\nobserved a guard would have refused it")
	wantFields(t, o.run("keys", "get", "pay-z", "--tenant", ann), "declined yes")
	o.fail("must not be empty", "keys", "list", "--label=")
	o.fail("must not be empty", "keys", "list", "--account=")
	o.fail("the label order is empty", "keys", "list", "--label=order=")
}

func TestLabelsWithClientToken(t *testing.T) {
	t.Parallel()
	operator, operatorLine := newToken(t, "ops", tokens.RoleOperator)
	user, userLine := newToken(t, "acme", tokens.RoleClient)
	o := ordersAt(t, startNode(t, nil, "--tokens-file", writeFile(t, operatorLine+userLine)).api, operator)
	for _, tenant := range []string{"acme", "globex"} {
		o.finish(guarded(tenant, tenant, "POST /pay", "7"), http.StatusCreated)
	}
	o.wantListed("acme globex", "--label=7", "--token", operator)
	o.wantListed("acme", "--label=7", "--token", user)
	o.fail("role operator", "keys", "list", "--label=7", "--all-tenants", "--token", user)
	o.fail("role operator", "keys", "allow", "--label=7", "--reason=r", "--token", user)
}

func TestAllowByLabel(t *testing.T) {
	t.Parallel()
	o := ordersAt(t, startNode(t, nil).api, "")
	allow := func(args ...string) []string {
		return slices.Concat([]string{"keys", "allow", "--reason", "asked by phone"}, args)
	}
	o.chargeTwice("acme")
	o.finish(guarded("acme", "refund", "POST /refund", "A-1042"), http.StatusCreated)
	o.finish(guarded("globex", "other", "POST /pay", "A-1042"), http.StatusCreated)

	o.fail("--tenant=acme --guard='POST /refund'", allow("--label=order=A-1042", "--tenant=acme")...)
	o.fail("--tenant=globex --guard='POST /pay'", allow("--label=order=A-1042", "--guard=POST /pay")...)
	o.fail("no guard fits", allow("--label=customer=c-7", "--tenant=globex")...)
	o.fail("keys list --all-tenants --label=A-1042", allow("--label=invoice=A-1042", "--tenant=globex")...)
	o.fail("must not be empty", allow("--label=A-1042", "--tenant=")...)
	o.fail("either KEY or --label", allow()...)
	o.want(onced.CodeGuardDone, guarded("acme", "new", "POST /pay", "A-1042"))

	payment := allow("--label=order=A-1042", "--tenant=acme", "--guard=POST /pay")
	wantFields(t, o.run(payment...), "The guard POST /pay now ignores 2 keys.\nA new key for order=A-1042 can run once.")
	wantFields(t, o.run(payment...), "Nothing was changed.")
	o.fail("does not say which guard", allow("--label=order=A-1042", "--tenant=acme")...) // Only the refund blocks now.
	o.want("", guarded("acme", "new", "POST /pay", "A-1042"))
	o.want(onced.CodeGuardDone, guarded("acme", "new", "POST /refund", "A-1042"))
	o.want(onced.CodeGuardDone, guarded("globex", "new", "POST /pay", "A-1042"))
	got := o.run("keys", "get", "pay-m", "--tenant=acme")
	wantFields(t, got, "allowed an operator\ndecision another operation allowed by anonymous")
	wantText(t, got, ": asked by phone")

	o.finish(guarded("acme", "lost", "POST /pay", "A-1042"), 0)
	o.fail("settle it first: onced keys get --tenant=acme lost", payment...)

	serial := guarded("acme", "serial", "POST /refund", "S-1")
	serial.Subject.OncePer, serial.Subject.OneAtATime = onced.Guard{}, serial.Subject.OncePer
	o.finish(serial, 0)
	o.fail("settle it first: onced keys get --tenant=acme serial", allow("--label=S-1")...)

	unguarded := guarded("globex", "unguarded", "POST /pay", "B-1")
	unguarded.Subject.OncePer = onced.Guard{}
	o.finish(unguarded, http.StatusCreated)
	o.finish(guarded("acme", "b", "POST /pay", "B-1"), http.StatusCreated)
	o.fail("does not say which guard", allow("--label=B-1")...)

	across := func(tenant string) onced.ReserveRequest {
		r := guarded(tenant, "across", "POST /pay", "C-1")
		r.Subject.OncePer.AcrossAccounts, r.ObserveGuards = true, tenant == "login-2"
		return r
	}
	o.finish(across("login-1"), http.StatusCreated)
	o.finish(across("login-2"), http.StatusCreated)
	wantText(t, o.run(allow("--label=C-1", "--output=json")...), `"allowed":true`)
	o.want("", across("login-3"))
}

func TestAllowAndForgetKey(t *testing.T) {
	t.Parallel()
	o := ordersAt(t, startNode(t, nil).api, "")
	o.chargeTwice("acme")
	o.fail("onced keys allow --reason=r --tenant=acme --scope='' pay-m", "keys", "allow", "pay-m", "--reason=r")
	o.fail("was declined", "keys", "allow", "pay-z", "--tenant=acme", "--reason=r")
	o.fail("must not be empty", "keys", "allow", "pay-m", "--tenant=acme", "--reason= ")
	o.fail("has the token", "keys", "allow", "pay-m", "--tenant=acme", "--reason=r", fmt.Sprint("--if-token=", 1<<40))
	wantFields(t, o.run("keys", "allow", "pay-m", "--tenant=acme", "--reason=r"),
		"The guard POST /pay now ignores 1 key.\nA new key for order=A-1042 is still refused because of 1 other key\nonced keys get --tenant=acme pay-a")
	o.want(onced.CodeGuardDone, guarded("acme", "new", "POST /pay", "A-1042"))

	runOK(t, o.api, "keys", "forget", "pay-z", "--tenant=acme") // It blocks nothing, so there is no note.
	_, stderr, _ := invoke(t, nil, "keys", "forget", "pay-a", "--tenant=acme", "--nodes", o.api)
	wantText(t, stderr, "has opened the guard POST /pay: a new key for order=A-1042 can run")
	o.want("", guarded("acme", "new", "POST /pay", "A-1042"))
}

func TestAllowWithAndWithoutAcrossAccounts(t *testing.T) {
	t.Parallel()
	o := ordersAt(t, startNode(t, nil).api, "")
	o.finish(guarded("acme", "a", "POST /pay", "7"), http.StatusCreated)
	across := guarded("acme", "b", "POST /pay", "7")
	across.Subject.OncePer.AcrossAccounts, across.ObserveGuards = true, true
	o.finish(across, http.StatusCreated)
	wantText(t, o.run("keys", "allow", "a", "--tenant=acme", "--reason=r"), "still refused because of 1 other key")
	wantText(t, o.run("keys", "allow", "--label=7", "--reason=r"), "can run once")
	o.want("", guarded("acme", "new", "POST /pay", "7"))
}
