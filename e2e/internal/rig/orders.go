//go:build e2e

package rig

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/remote"
	"github.com/onced/onced/internal/wire"
)

// Orders runs guarded operations and commands.
type Orders struct {
	Shop
	*remote.Client
}

// OrdersAt returns Orders for a node. The token may be empty.
func OrdersAt(t *testing.T, api, token string) Orders {
	t.Helper()
	k, err := remote.New(remote.Config{Nodes: []string{api}, Token: token})
	if err != nil {
		t.Fatal(err)
	}
	return Orders{Shop{T: t, API: api}, k}
}

// Guarded returns the reserve of an operation that can succeed once for an order.
func Guarded(tenant, key, route, order string) onced.ReserveRequest {
	return onced.ReserveRequest{ID: onced.ID{Tenant: tenant, Key: onced.Key(key)}, Fingerprint: "f", Route: route,
		Subject: &onced.Subject{Labels: map[string]string{"order": order, "customer": "c-7"}, OncePer: onced.Guard{Label: "order"}}}
}

// Finish runs an operation that ends with the status. With 0, its outcome is unknown.
func (o Orders) Finish(r onced.ReserveRequest, status int) {
	o.T.Helper()
	reserved, err := o.Reserve(o.T.Context(), r)
	if err == nil {
		complete := onced.CompleteRequest{ID: r.ID, Token: reserved.Record.Token, Unknown: status == 0}
		if status != 0 {
			complete.Response = &onced.Response{Status: status}
		}
		_, err = o.Complete(o.T.Context(), complete)
	}
	if err != nil {
		o.T.Fatal(err)
	}
}

// ChargeTwice pays for the order A-1042 with a declined card, and then twice while the guard only observes.
func (o Orders) ChargeTwice(tenant string) {
	o.T.Helper()
	o.Finish(Guarded(tenant, "pay-z", "POST /pay", "A-1042"), http.StatusPaymentRequired)
	o.Finish(Guarded(tenant, "pay-m", "POST /pay", "A-1042"), http.StatusCreated)
	again := Guarded(tenant, "pay-a", "POST /pay", "A-1042")
	again.ObserveGuards = true
	o.Finish(again, http.StatusCreated)
}

// Want checks the code that a reserve gets, and leaves its key unused.
func (o Orders) Want(want onced.Code, r onced.ReserveRequest) {
	o.T.Helper()
	reserved, err := o.Reserve(o.T.Context(), r)
	if onced.CodeOf(err) != want {
		o.T.Fatalf("a new key of %s for %s gets %v, want %q", r.Tenant, r.Route, err, want)
	}
	if err == nil {
		if err := o.Release(o.T.Context(), onced.ReleaseRequest{ID: r.ID, Token: reserved.Record.Token}); err != nil {
			o.T.Fatal(err)
		}
	}
}

// Run is like RunOK, but accepts progress on standard error.
func (o Orders) Run(args ...string) string {
	o.T.Helper()
	stdout, stderr, code := Invoke(o.T, []string{"ONCED_NODES=" + o.API}, args...)
	if code != ExitDone {
		o.T.Fatalf("%q: exit code %d, %s", args, code, stderr)
	}
	return stdout
}

// WantListed checks the keys in the JSON of a list. A repeat is written as KEY:CAUSE.
func (o Orders) WantListed(want string, args ...string) {
	o.T.Helper()
	page, err := wire.DecodeSavedList([]byte(o.Run(slices.Concat([]string{"keys", "list", "--output=json"}, args)...)), onced.MaxListLimit)
	var got []string
	for _, r := range page.Records {
		if got = append(got, string(r.Key)); r.Repeats != nil {
			got[len(got)-1] += ":" + string(r.Repeats.Cause)
		}
	}
	if err != nil || strings.Join(got, " ") != want {
		o.T.Errorf("%q: got %q, %v; want %s", args, got, err, want)
	}
}

// Paying returns the reserve of an operation that pays an order.
func Paying(tenant, key string, order ...string) onced.ReserveRequest {
	return onced.ReserveRequest{ID: onced.ID{Tenant: tenant, Key: onced.Key(key)}, Fingerprint: "f", Route: "POST /pay", Timeout: time.Minute,
		Subject: &onced.Subject{Labels: map[string]string{"customer": "c-" + key}}, Pays: &onced.Payment{Order: order, Proof: true}}
}

// Answered gets the question about the order of r, and returns r with the answer.
func (o Orders) Answered(r onced.ReserveRequest, status onced.OrderStatus) onced.ReserveRequest {
	o.T.Helper()
	asked, err := o.Reserve(o.T.Context(), r)
	if err != nil || asked.Question == nil {
		o.T.Fatalf("got %+v, %v; want a question", asked, err)
	}
	r.Pays.Answer = onced.OrderAnswer{Token: asked.Question.Token, Status: status}
	return r
}

// CardNumber is content that must not survive an erasure.
const CardNumber = "4242424242424242"

// RunErase runs onced keys erase, and checks its exit code and a part of its output.
func (o Orders) RunErase(exit int, want string, args ...string) (stdout string) {
	o.T.Helper()
	stdout, stderr, code := Invoke(o.T, []string{"ONCED_NODES=" + o.API}, append([]string{"keys", "erase"}, args...)...)
	if code != exit || !strings.Contains(stdout+stderr, want) {
		o.T.Fatalf("%q: exit code %d, want %d and %q in\n%s%s", args, code, exit, want, stdout, stderr)
	}
	return stdout
}

// Charge runs an operation that has the card number in every field. Without a response, its outcome is unknown.
func (o Orders) Charge(r onced.ReserveRequest, response *onced.Response) onced.ReserveRequest {
	o.T.Helper()
	r.Fingerprint, r.Request = CardNumber, "POST /cards/"+CardNumber
	reserved, err := o.Reserve(o.T.Context(), r)
	if err == nil {
		_, err = o.Renew(o.T.Context(), onced.RenewRequest{ID: r.ID, Token: reserved.Record.Token, Checkpoint: []byte(CardNumber)})
	}
	if complete := (onced.CompleteRequest{ID: r.ID, Token: reserved.Record.Token, Response: response}); err == nil {
		if response == nil {
			complete.Unknown, complete.Reason = true, "no response for "+CardNumber
		}
		_, err = o.Complete(o.T.Context(), complete)
	}
	if err != nil {
		o.T.Fatal(err)
	}
	return r
}

// WantErased checks that a retry is a replay without content.
func (o Orders) WantErased(r onced.ReserveRequest) {
	o.T.Helper()
	if got, err := o.Reserve(o.T.Context(), r); err != nil || !got.Replayed || !got.Record.Response.IsErased() {
		o.T.Fatalf("a retry of %s gets %+v, %v", r.Key, got, err)
	}
}
