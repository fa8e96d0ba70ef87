//go:build e2e

package keys

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/tokens"
)

func TestListByLabel(t *testing.T) {
	t.Parallel()
	o, ann := rig.OrdersAt(t, rig.StartNode(t, nil).API, ""), onced.TenantOf("ann+1@example.com")
	o.ChargeTwice(ann)
	o.Finish(rig.Guarded("globex", "other", "POST /pay", "A-1042"), http.StatusCreated)
	o.Finish(rig.Guarded(ann, "odd", "POST /pay", "a=b c\u202e"), 0)

	const payments = "pay-z pay-m:after_decline pay-a:same_request"
	o.WantListed(payments+" other", "--label", "order=A-1042")
	o.WantListed(payments+" other", "--label", "A-1042", "--all", "--limit=1")
	o.WantListed(payments, "--label", "A-1042", "--account", "ann+1@example.com")
	o.WantListed("other", "--label", "A-1042", "--tenant", "globex")
	o.WantListed("", "--label", "customer=A-1042")
	o.WantListed("odd", "--label", "=a=b c\u202e")
	o.WantListed("odd", "--label", "c-7", "--state", "unknown")
	o.WantListed("pay-z pay-m pay-a odd", "--account", "ann+1@example.com")

	got := o.Run("keys", "list", "--label", "order=A-1042")
	rig.WantFields(t, got, "# STARTED (UTC) TENANT KEY ROUTE STATE LABELS\n#2 repeats #1. The earlier request was declined\n#3 repeats #2. The same request\n4 records")
	rig.WantText(t, got, "succeeded, blocks, would be refused  customer=c-7 order=A-1042\n")
	rig.WantText(t, o.Run("keys", "list", "--label", "c-7"), `order="a=b c\u202e"`)
	_, cursor, _ := strings.Cut(o.Run("keys", "list", "--label", "A-1042", "--limit=3"), "--cursor ")
	o.WantListed("other", "--label", "A-1042", "--cursor", strings.TrimSpace(cursor))
	rig.WantFields(t, o.Run("keys", "get", "pay-a", "--tenant", ann),
		"label order=A-1042\nguard once_per order, under the name POST /pay\nblock It blocks new keys for order A-1042.\nstanding A guard would have refused it")
	rig.WantFields(t, o.Run("keys", "get", "pay-z", "--tenant", ann), "standing It counts as declined")
	o.Fail("must not be empty", "keys", "list", "--label=")
	o.Fail("must not be empty", "keys", "list", "--account=")
	o.Fail("the label order is empty", "keys", "list", "--label=order=")
}

func TestLabelsWithClientToken(t *testing.T) {
	t.Parallel()
	operator, operatorLine := rig.NewToken(t, "ops", tokens.RoleOperator)
	user, userLine := rig.NewToken(t, "acme", tokens.RoleClient)
	o := rig.OrdersAt(t, rig.StartNode(t, nil, "--tokens-file", rig.WriteFile(t, operatorLine+userLine)).API, operator)
	for _, tenant := range []string{"acme", "globex"} {
		o.Finish(rig.Guarded(tenant, tenant, "POST /pay", "7"), http.StatusCreated)
	}
	o.WantListed("acme globex", "--label=7", "--token", operator)
	o.WantListed("acme", "--label=7", "--token", user)
	o.Fail("role operator", "keys", "list", "--label=7", "--all-tenants", "--token", user)
	o.Fail("role operator", "keys", "allow", "--label=7", "--reason=r", "--token", user)
}

func TestAllowByLabel(t *testing.T) {
	t.Parallel()
	o := rig.OrdersAt(t, rig.StartNode(t, nil).API, "")
	allow := func(args ...string) []string {
		return slices.Concat([]string{"keys", "allow", "--reason", "asked by phone"}, args)
	}
	o.ChargeTwice("acme")
	o.Finish(rig.Guarded("acme", "refund", "POST /refund", "A-1042"), http.StatusCreated)
	o.Finish(rig.Guarded("globex", "other", "POST /pay", "A-1042"), http.StatusCreated)

	o.Fail("--tenant=acme --guard='POST /refund'", allow("--label=order=A-1042", "--tenant=acme")...)
	o.Fail("--tenant=globex --guard='POST /pay'", allow("--label=order=A-1042", "--guard=POST /pay")...)
	o.Fail("no guard fits", allow("--label=customer=c-7", "--tenant=globex")...)
	o.Fail("keys list --all-tenants --label=A-1042", allow("--label=invoice=A-1042", "--tenant=globex")...)
	o.Fail("must not be empty", allow("--label=A-1042", "--tenant=")...)
	o.Fail("either KEY or --label", allow()...)
	o.Want(onced.CodeGuardDone, rig.Guarded("acme", "new", "POST /pay", "A-1042"))

	payment := allow("--label=order=A-1042", "--tenant=acme", "--guard=POST /pay")
	rig.WantFields(t, o.Run(payment...), "The guard POST /pay now ignores 2 keys.\nA new key for order=A-1042 can run once.")
	rig.WantFields(t, o.Run(payment...), "Nothing was changed.")
	o.Fail("does not say which guard", allow("--label=order=A-1042", "--tenant=acme")...) // Only the refund blocks now.
	o.Want("", rig.Guarded("acme", "new", "POST /pay", "A-1042"))
	o.Want(onced.CodeGuardDone, rig.Guarded("acme", "new", "POST /refund", "A-1042"))
	o.Want(onced.CodeGuardDone, rig.Guarded("globex", "new", "POST /pay", "A-1042"))
	got := o.Run("keys", "get", "pay-m", "--tenant=acme")
	rig.WantFields(t, got, "standing An operator allowed\ndecision another operation allowed by anonymous")
	rig.WantText(t, got, ": asked by phone")

	o.Finish(rig.Guarded("acme", "lost", "POST /pay", "A-1042"), 0)
	o.Fail("settle it first: onced keys get --tenant=acme lost", payment...)

	serial := rig.Guarded("acme", "serial", "POST /refund", "S-1")
	serial.Subject.OncePer, serial.Subject.OneAtATime = onced.Guard{}, serial.Subject.OncePer
	o.Finish(serial, 0)
	o.Fail("settle it first: onced keys get --tenant=acme serial", allow("--label=S-1")...)

	unguarded := rig.Guarded("globex", "unguarded", "POST /pay", "B-1")
	unguarded.Subject.OncePer = onced.Guard{}
	o.Finish(unguarded, http.StatusCreated)
	o.Finish(rig.Guarded("acme", "b", "POST /pay", "B-1"), http.StatusCreated)
	o.Fail("does not say which guard", allow("--label=B-1")...)

	across := func(tenant string) onced.ReserveRequest {
		r := rig.Guarded(tenant, "across", "POST /pay", "C-1")
		r.Subject.OncePer.AcrossAccounts, r.ObserveGuards = true, tenant == "login-2"
		return r
	}
	o.Finish(across("login-1"), http.StatusCreated)
	o.Finish(across("login-2"), http.StatusCreated)
	rig.WantText(t, o.Run(allow("--label=C-1", "--output=json")...), `"allowed":true`)
	o.Want("", across("login-3"))
}

func TestAllowAndForgetKey(t *testing.T) {
	t.Parallel()
	o := rig.OrdersAt(t, rig.StartNode(t, nil).API, "")
	o.ChargeTwice("acme")
	o.Fail("onced keys allow --reason=r --tenant=acme --scope='' pay-m", "keys", "allow", "pay-m", "--reason=r")
	o.Fail("was declined", "keys", "allow", "pay-z", "--tenant=acme", "--reason=r")
	o.Fail("must not be empty", "keys", "allow", "pay-m", "--tenant=acme", "--reason= ")
	o.Fail("has the token", "keys", "allow", "pay-m", "--tenant=acme", "--reason=r", fmt.Sprint("--if-token=", 1<<40))
	rig.WantFields(t, o.Run("keys", "allow", "pay-m", "--tenant=acme", "--reason=r"),
		"The guard POST /pay now ignores 1 key.\nA new key for order=A-1042 is still refused because of 1 other key\nonced keys get --tenant=acme pay-a")
	o.Want(onced.CodeGuardDone, rig.Guarded("acme", "new", "POST /pay", "A-1042"))

	rig.RunOK(t, o.API, "keys", "forget", "pay-z", "--tenant=acme") // It blocks nothing, so there is no note.
	_, stderr, _ := rig.Invoke(t, nil, "keys", "forget", "pay-a", "--tenant=acme", "--nodes", o.API)
	rig.WantText(t, stderr, "has opened the guard POST /pay: a new key for order=A-1042 can run")
	o.Want("", rig.Guarded("acme", "new", "POST /pay", "A-1042"))
}

func TestAllowWithAndWithoutAcrossAccounts(t *testing.T) {
	t.Parallel()
	o := rig.OrdersAt(t, rig.StartNode(t, nil).API, "")
	o.Finish(rig.Guarded("acme", "a", "POST /pay", "7"), http.StatusCreated)
	across := rig.Guarded("acme", "b", "POST /pay", "7")
	across.Subject.OncePer.AcrossAccounts, across.ObserveGuards = true, true
	o.Finish(across, http.StatusCreated)
	rig.WantText(t, o.Run("keys", "allow", "a", "--tenant=acme", "--reason=r"), "still refused because of 1 other key")
	rig.WantText(t, o.Run("keys", "allow", "--label=7", "--reason=r"), "can run once")
	o.Want("", rig.Guarded("acme", "new", "POST /pay", "7"))
}
