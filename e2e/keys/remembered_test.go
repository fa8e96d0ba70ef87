//go:build e2e

package keys

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/stored"
)

// completedEarlier makes the cluster remember that operations were completed three days ago, and returns that day.
func completedEarlier(o rig.Orders, requests ...onced.ReserveRequest) string {
	o.T.Helper()
	at := time.Now().Add(-72 * time.Hour)
	var items []admin.Item
	for _, r := range requests {
		items = append(items, admin.Item{
			ID: r.ID, State: onced.StateCompleted, Fingerprint: &r.Fingerprint, Subject: r.WithDefaults().Subject,
			Response: &onced.Response{Status: http.StatusCreated}, CreatedAt: onced.InstantOf(at), ExpiresAt: onced.InstantOf(at.Add(24 * time.Hour)),
		})
	}
	if _, err := o.Import(o.T.Context(), admin.ImportRequest{Items: items}); err != nil {
		o.T.Fatal(err)
	}
	return at.UTC().Format(time.DateOnly)
}

func TestRememberedKey(t *testing.T) {
	t.Parallel()
	o := rig.OrdersAt(t, rig.StartNode(t, nil).API, "")
	first, second := rig.Guarded("acme", "first", "POST /ship", "7"), rig.Guarded("acme", "second", "POST /ship", "8")
	event := onced.ReserveRequest{ID: onced.ID{Tenant: "acme", Scope: "body:/id", Key: stored.DerivedKey(`"evt_1"`)}}
	day := completedEarlier(o, first, second, event)
	o.Want(onced.CodeKeyExpired, first)

	stdout, _, code := rig.Invoke(t, []string{"ONCED_NODES=" + o.API}, "keys", "get", "first", "--tenant=acme")
	rig.WantText(t, stdout, "was completed on "+day)
	rig.WantText(t, stdout, "A retry now receives key_expired")
	if code == rig.ExitDone {
		t.Error("keys get succeeds without a record")
	}
	o.Fail("remembers that a request with the key first was completed on "+day, "keys", "get", "first")
	o.Fail(`with the key '7:"evt_1"' was completed`, "keys", "forget", "evt_1", "--tenant=acme", "--scope=body:/id")
	o.Fail("onced keys allow --reason=TEXT --label=", "keys", "get", "7")
	rig.WantText(t, o.Run("status"), "(0 days) · remembered keys: 5")

	o.Fail("exact --tenant and --scope", "keys", "forget", "first")
	o.Run("keys", "forget", "first", "--tenant=acme")
	o.Want("", first)
	o.Fail("key_not_found", "keys", "forget", "first", "--tenant=acme")

	o.Want(onced.CodeGuardDone, rig.Guarded("acme", "new", "POST /ship", "8"))
	rig.WantText(t, o.Run("keys", "allow", "second", "--tenant=acme", "--reason=lost parcel"), "has forgotten this key")
	o.Want("", rig.Guarded("acme", "new", "POST /ship", "8"))

	o.Finish(second, http.StatusCreated)
	rig.WantText(t, o.Run("keys", "get", "8"), "unless the cluster has no room")
}

func TestAllowRememberedOrder(t *testing.T) {
	t.Parallel()
	o := rig.OrdersAt(t, rig.StartNode(t, nil).API, "")
	next := func(route, order string) onced.ReserveRequest { return rig.Guarded("acme", "next", route, order) }
	across := rig.Guarded("acme", "across", "POST /ship", "4")
	across.Subject.OncePer.AcrossAccounts = true
	day := completedEarlier(o, across, rig.Guarded("acme", "alone", "POST /ship", "1"),
		rig.Guarded("acme", "shipped", "POST /ship", "2"), rig.Guarded("acme", "refunded", "POST /refund", "2"),
		rig.Guarded("acme", "old", "POST /ship", "3"), rig.Guarded("globex", "theirs", "POST /ship", "5"), rig.Guarded("acme", "ours", "POST /ship", "5"))

	for _, order := range []string{"1", "4"} {
		o.Fail("no guard fits", "keys", "allow", "--label=customer="+order, "--reason=r")
		o.Want(onced.CodeGuardDone, next("POST /ship", order))
		rig.WantText(t, o.Run("keys", "allow", "--label=order="+order, "--reason=r"), "forgotten 1 operation for "+order+", completed on "+day)
		o.Want("", next("POST /ship", order))
		rig.WantText(t, o.Run("keys", "allow", "--label=order="+order, "--reason=r"), "Nothing was changed")
	}

	o.Fail("name both --tenant and --guard", "keys", "allow", "--label=2", "--reason=r")
	o.Run("keys", "allow", "--label=2", "--guard=post /ship", "--reason=r")
	o.Fail("name both --tenant and --guard", "keys", "allow", "--label=2", "--reason=r") // It must not go on to the refund.
	o.Want("", next("POST /ship", "2"))
	o.Want(onced.CodeGuardDone, next("POST /refund", "2"))

	o.Finish(rig.Guarded("acme", "live", "POST /refund", "3"), http.StatusCreated)
	o.Fail("name both --tenant and --guard", "keys", "allow", "--label=3", "--reason=r")
	o.Want(onced.CodeGuardDone, next("POST /refund", "3"))
	observed := rig.Guarded("acme", "observed", "POST /ship", "3")
	observed.ObserveGuards = true
	o.Finish(observed, http.StatusCreated)
	rig.WantText(t, o.Run("keys", "allow", "observed", "--tenant=acme", "--reason=r"), "still refused because of an operation that was completed on "+day)
	o.Run("keys", "allow", "--label=3", "--guard=POST /ship", "--reason=r")
	o.Want("", next("POST /ship", "3"))

	o.Fail("name both --tenant and --guard", "keys", "allow", "--label=5", "--reason=r")
	o.Run("keys", "allow", "--label=5", "--tenant=acme", "--reason=r")
	o.Want("", next("POST /ship", "5"))
	o.Want(onced.CodeGuardDone, rig.Guarded("globex", "next", "POST /ship", "5"))
}

func TestMoveKeepsRememberedKeys(t *testing.T) {
	t.Parallel()
	source, target := rig.OrdersAt(t, rig.StartNode(t, nil).API, ""), rig.OrdersAt(t, rig.StartNode(t, nil).API, "")
	ours, theirs := rig.Guarded("acme", "our-key", "POST /ship", "A-1042"), rig.Guarded("globex", "their-key", "POST /ship", "A-1042")
	day := completedEarlier(source, ours, theirs)

	target.Run("import", "jsonl", rig.WriteFile(t, source.Run("export", "-", "--tenant=acme")))
	target.Want(onced.CodeKeyExpired, ours)
	target.Want(onced.CodeGuardDone, rig.Guarded("acme", "next", "POST /ship", "A-1042"))
	target.Want("", theirs)

	export := source.Run("export", "-")
	for _, text := range []string{"acme", "our-key", "A-1042"} {
		if strings.Contains(export, text) {
			t.Errorf("the export has %q:\n%s", text, export)
		}
	}
	rig.WantText(t, target.Run("import", "jsonl", "--dry-run", rig.WriteFile(t, export)), "hashes of remembered keys")
	target.Run("import", "jsonl", rig.WriteFile(t, export))
	target.Want(onced.CodeKeyExpired, theirs)
	rig.WantText(t, target.Run("status"), "remembers requests since "+day+" (3 days) · remembered keys: 4")
	target.Want(onced.CodeInvalidRequest, onced.ReserveRequest{ID: admin.MemoID(stored.Memo{})})
}
