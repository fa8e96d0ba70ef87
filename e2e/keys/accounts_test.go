//go:build e2e && linux

package keys

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/onced/onced"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/stored"
	"github.com/onced/onced/internal/tokens"
)

// lookAlikes are pairs of accounts whose tenants differ only in their hashes.
var lookAlikes = [][2]string{
	{"محمد", "أحمد"},
	{"ann+1@example.com", "ann_1@example.com"},
	{strings.Repeat("a", 130) + "1", strings.Repeat("a", 130) + "2"},
	{"bob+", onced.TenantOf("bob+")},
}

func eraseAccount(account string) []string {
	return []string{"--everything", "--account", account, "--reason=r", "--yes"}
}

func TestAccountsMatchExactly(t *testing.T) {
	t.Parallel()
	o := rig.OrdersAt(t, rig.StartNode(t, nil).API, "")
	for _, pair := range lookAlikes {
		paid, other := pair[0], pair[1]
		tenant := onced.TenantOf(paid)
		r := o.Charge(rig.Guarded(tenant, "k", "POST /pay", "7"), &onced.Response{Status: 201, Body: []byte("receipt")})
		o.WantListed("k", "--account", paid)
		if other != tenant { // A list accepts a tenant too.
			o.WantListed("", "--account", other)
			rig.WantText(t, o.Run("keys", "list", "--account", paid), "("+paid+")")
		}
		o.RunErase(rig.ExitRefused, "onced keys erase --everything --tenant='"+tenant, eraseAccount(other)...)
		o.RunErase(rig.ExitRefused, "--label='customer=c-7' --tenant='"+tenant, "--label=customer=c-7", "--account", other, "--all-tenants", "--reason=r", "--yes")

		second := o.Charge(rig.Guarded(onced.TenantOf(other), "k", "POST /pay", "8"), &onced.Response{Status: 201})
		o.RunErase(rig.ExitDone, "Erased 1 record", append(eraseAccount(other), "--all-tenants")...)
		o.WantErased(second)
		if got, err := o.Reserve(t.Context(), r); err != nil || string(got.Record.Response.Body) != "receipt" {
			t.Errorf("after the erasure of %s, %s gets %+v, %v", other, paid, got, err)
		}
	}
}

func TestAccountsOfJWTs(t *testing.T) {
	t.Parallel()
	const secret = "q8Zr4vN1xT6bLk0sWm3YhC7dPj2GfUa9E5oRiV+tHnM="
	c := rig.NewCluster(t, 1, nil)
	n := c.Nodes[0]
	block := rig.GatewaySettings(n.Gateway, rig.NewUpstream(t).URL, harness.Settings{"match": "POST /pay"})
	block["account"], block["jwt_secret_file"], block["jwt_audience"] = "jwt:sub", rig.WriteFile(t, secret), ""
	n.Settings["gateway"] = block
	c.StartNodes()
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.HS256, Key: []byte(secret)}, nil)
	c.Must(err)
	pay := func(account string, status int) {
		t.Helper()
		claims := jwt.Claims{Issuer: "https://id.example", Subject: account, Expiry: jwt.NewNumericDate(time.Now().Add(time.Hour))}
		token, err := jwt.Signed(signer).Claims(claims).Serialize()
		c.Must(err)
		r, err := http.NewRequest(http.MethodPost, "http://"+n.Gateway+"/pay", nil)
		c.Must(err)
		r.Header = http.Header{onced.KeyHeader: {"k"}, "Authorization": {"Bearer " + token}}
		if got := rig.SendToGateway(r); got.Status != status {
			t.Fatalf("%s gets %s, want %d", account, got, status)
		}
	}

	o := rig.OrdersAt(t, "http://"+n.API, "")
	pay("auth0|7", http.StatusCreated)
	o.WantListed("k", "--account", "auth0|7")
	o.WantListed("", "--account", "auth0_7")
	o.RunErase(rig.ExitRefused, "--tenant='auth0_7@", eraseAccount("auth0_7")...)
	pay("auth0|7", http.StatusCreated)
	o.RunErase(rig.ExitDone, "Erased 1 record", eraseAccount("auth0|7")...)
	pay("auth0|7", http.StatusConflict)

	imported := onced.HashedTenant("ann", "an issuer without a note")
	o.Finish(rig.Guarded(imported, "imported", "POST /pay", "7"), http.StatusCreated)
	o.WantListed("imported", "--account", "ann")
	o.RunErase(rig.ExitRefused, "--tenant='"+imported, eraseAccount("ann")...)
}

func TestSupportCannotGuessRequests(t *testing.T) {
	t.Parallel()
	operator, operatorLine := rig.NewToken(t, "ops", tokens.RoleOperator)
	support, supportLine := rig.NewToken(t, "acme", tokens.RoleSupport)
	o := rig.OrdersAt(t, rig.StartNode(t, nil, "--tokens-file", rig.WriteFile(t, operatorLine+supportLine)).API, operator)
	suffix := protect.Witness(strings.Repeat("w", 64)) + protect.Tag(strings.Repeat("t", 64))
	for _, key := range []string{"first", "second"} {
		r := rig.Guarded("acme", key, "POST /pay", "7")
		r.Fingerprint, r.OwnerSuffix, r.ObserveGuards = "digest-of-pin-"+key, suffix, true
		o.Finish(r, http.StatusCreated)
	}
	note := onced.ID{Tenant: "acme", Scope: stored.InternalScope, Key: "redirect.digest-of-pin"}
	if err := protect.StoreInternal(t.Context(), o.Client, note, time.Hour, &onced.Response{Status: 307}); err != nil {
		t.Fatal(err)
	}

	for _, path := range []string{"/v1/keys/first", "/v1/keys", "/v1/keys?label_value=7", "/v1/search?id=first"} {
		for token, wanted := range map[string]bool{operator: true, support: false} {
			r, _ := http.NewRequest(http.MethodGet, o.API+path, nil)
			r.Header = http.Header{"Authorization": {"Bearer " + token}, "Onced-Tenant": {"acme"}}
			got := rig.SendToGateway(r)
			hasDigest, hasSuffix := strings.Contains(got.Body, "digest-of-pin"), strings.Contains(got.Body, suffix)
			if !strings.Contains(got.Body, `"first"`) || hasDigest != wanted || hasSuffix != wanted {
				t.Errorf("%s, digests expected: %t: %s", path, wanted, got)
			}
		}
	}
	o.Fail("cannot read the scope", "keys", "get", string(note.Key), "--scope", note.Scope, "--token", support)
	o.WantListed("first second:other_request", "--label=7", "--token", support)
}

func TestErasureIncludesRedirects(t *testing.T) {
	t.Parallel()
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/pay" {
			http.Redirect(w, r, "/pay/?card="+rig.CardNumber, http.StatusTemporaryRedirect)
		}
	}))
	defer service.Close()
	c := rig.NewCluster(t, 1, nil)
	n := c.Nodes[0]
	block := rig.GatewaySettings(n.Gateway, service.URL, harness.Settings{"match": "POST /pay"})
	block["account"] = "single"
	n.Settings["gateway"] = block
	c.StartNodes()
	for _, key := range []string{"erased", "kept"} {
		first, second := rig.Post(n.Gateway, "/pay", key, "{}"), rig.Post(n.Gateway, "/pay/", key, "{}")
		if first.Status != http.StatusTemporaryRedirect || second.Status != http.StatusOK {
			t.Fatalf("%s gets %s, and then %s", key, first, second)
		}
	}

	o := rig.OrdersAt(t, "http://"+n.API, "")
	o.RunErase(rig.ExitDone, "Erased 1 record", "erased", "--reason=r")
	page, err := o.List(t.Context(), onced.ListRequest{Tenant: "default", Scope: new(stored.InternalScope), Prefix: "redirect."})
	if err != nil || len(page.Records) != 1 {
		t.Errorf("got the redirects %+v, %v; want only that of the other key", page.Records, err)
	}
	if got := rig.Post(n.Gateway, "/pay", "kept", "{}"); got.Header.Get("Idempotency-Replayed") != "true" {
		t.Errorf("the other key gets %s", got)
	}
}
