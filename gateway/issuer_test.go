package gateway

import (
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/onced/onced"
)

const domain, customDomain = "https://shop.id.example/", "https://login.shop.example/"

// provider is an identity provider with one key and any number of issuers, a service, and a table.
type provider struct {
	*tokenIssuer
	up     *fakeUpstream
	keeper *hookedKeeper
}

func newProvider(t *testing.T) *provider {
	t.Parallel() // A second issuer waits for a second.
	return &provider{newTokenIssuer(t), startUpstream(t, respondWith(created)), newHookedKeeper()}
}

func (p *provider) config(issuers ...string) Config {
	return Config{
		Service: "pay", Upstream: "http://" + p.up.ln.Addr().String(), Tenant: "jwt:sub", JWTKeys: p.file, JWTIssuer: strings.Join(issuers, "\n"),
		Routes: []Route{{Match: "POST /charge"}},
	}
}

func (p *provider) gateway(issuers ...string) *testGateway {
	return startGatewayWith(p.t, p.up, p.config(issuers...), Deps{Keeper: p.keeper})
}

// token returns the Authorization header of a subject.
func (p *provider) token(issuer, subject string) string {
	p.t.Helper()
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: p.key}, nil)
	if err != nil {
		p.t.Fatal(err)
	}
	token, err := jwt.Signed(signer).Claims(jwt.Claims{Issuer: issuer, Subject: subject, Expiry: jwt.NewNumericDate(time.Now().Add(time.Hour))}).Serialize()
	if err != nil {
		p.t.Fatal(err)
	}
	return "Authorization: Bearer " + token
}

// pay returns the same charge of the same subject for each issuer.
func (p *provider) pay(key, issuer string) string { return charge(key, "x", p.token(issuer, "alice")) }

// expectOtherIssuer verifies that a response refuses a key for good, and names the option.
func (r reply) expectOtherIssuer(t *testing.T) {
	t.Helper()
	if r.expect(t, 409, onced.CodeConflict); !strings.Contains(r.body, `"retry":"stop"`) || !strings.Contains(r.body, "jwt_issuer") {
		t.Errorf("got %v, want the advice stop and the name of the option", r)
	}
}

func TestListedIssuersShareAccounts(t *testing.T) {
	p := newProvider(t)
	gw := p.gateway(domain, customDomain)
	gw.send(p.pay("k", customDomain)).expect(t, 201, "").replayed(t, "false")
	gw.send(p.pay("k", domain)).expect(t, 201, "").replayed(t, "true")
	p.gateway(domain).send(p.pay("k", domain)).expect(t, 201, "").replayed(t, "true")
	gw.send(p.pay("k", "https://other.example")).expect(t, 401, onced.CodeUnauthenticated)
	gw.expectRuns(1)
}

func TestChangedIssuersHideNoKeys(t *testing.T) {
	for name, before := range map[string][]string{"from none": nil, "from one": {customDomain}, "reordered": {customDomain, domain}} {
		t.Run(name, func(t *testing.T) {
			p := newProvider(t)
			// This gateway keeps its notes to itself, like one of an earlier release, which has none.
			old := startGatewayWith(t, p.up, p.config(before...), Deps{Keeper: p.keeper, Internal: newHookedKeeper()})
			old.send(p.pay("k", customDomain)).expect(t, 201, "")
			gw := p.gateway(before...)
			if err := gw.g.Reload(p.config(domain, customDomain)); err != nil {
				t.Fatal(err)
			}
			for _, issuer := range []string{domain, customDomain} {
				gw.send(p.pay("k", issuer)).expect(t, 201, "").replayed(t, "true")
			}
			gw.send(charge("k", "another body", p.token(domain, "alice"))).expect(t, 409, onced.CodeConflict)
			gw.send("GET "+statusPath+"k HTTP/1.1\r\nHost: h\r\n"+p.token(domain, "alice")+"\r\n\r\n").expect(t, 201, "")
			gw.expectRuns(1)
			if err := gw.g.Drain(t.Context()); err != nil || len(gw.g.bodies.byTenant) > 0 {
				t.Errorf("the memory of bodies is still counted: %v (error: %v)", gw.g.bodies.byTenant, err)
			}
		})
	}
}

func TestUnlistedIssuerDoesNotRunAKeyAgain(t *testing.T) {
	for name, c := range map[string]struct{ first, second []string }{"none": {}, "replaced": {[]string{domain}, []string{customDomain}}} {
		t.Run(name, func(t *testing.T) {
			p := newProvider(t)
			first, second := p.gateway(c.first...), p.gateway(c.second...)
			first.send(p.pay("a", domain)).expect(t, 201, "")
			for range 2 {
				second.send(p.pay("a", customDomain)).expectOtherIssuer(t)
			}
			second.send(p.pay("b", customDomain)).expect(t, 201, "")
			first.send(p.pay("b", domain)).expectOtherIssuer(t) // It has not seen a token of the other issuer.
			first.send(p.pay("a", domain)).expect(t, 201, "").replayed(t, "true")
			first.expectRuns(2)
		})
	}
}

func TestGoogleKeysOfAnEarlierRelease(t *testing.T) {
	p := newProvider(t)
	old, gw := startGatewayWith(t, p.up, p.config(), Deps{Keeper: p.keeper, Internal: newHookedKeeper()}), p.gateway()
	old.send(p.pay("k", "accounts.google.com")).expect(t, 201, "")
	gw.send(p.pay("new", "https://accounts.google.com")).expect(t, 201, "")
	gw.send(p.pay("k", "https://accounts.google.com")).expectOtherIssuer(t)
	gw.expectRuns(2)
}

func TestObservedKeyDoesNotRunUnderAnotherIssuer(t *testing.T) {
	p := newProvider(t)
	config := p.config()
	config.Routes[0].Mode = "observe"
	observing := startGatewayWith(t, p.up, config, Deps{Keeper: p.keeper})
	observing.send(p.pay("k", domain)).expect(t, 201, "")
	if err := observing.g.running.drain(t.Context()); err != nil {
		t.Fatal(err)
	}
	p.gateway().send(p.pay("k", customDomain)).expectOtherIssuer(t)
	observing.expectRuns(1)
}

func TestIssuersOfManyCustomers(t *testing.T) {
	const randomKey = "0b9d3c1e-6f0a-4c57-9d58-2a4be1f7c3aa"
	p := newProvider(t)
	gw, issuer := p.gateway(), func(n int) string { return fmt.Sprint("https://id.example/", n) }
	for n := range 6 { // Each has an alice with the same key.
		gw.send(charge("order-1", fmt.Sprint("item=", n), p.token(issuer(n), "alice"))).expect(t, 201, "").replayed(t, "false")
		gw.send(charge(randomKey, "x", p.token(issuer(n), fmt.Sprint("user-", n)))).expect(t, 201, "").replayed(t, "false")
	}
	for n := range 6 {
		gw.send(charge(randomKey, "another body", p.token(issuer((n+1)%6), fmt.Sprint("user-", n)))).expectOtherIssuer(t)
	}
	gw.expectRuns(12)
}

func TestServicesHaveTheirOwnIssuers(t *testing.T) {
	p := newProvider(t)
	p.gateway().send(p.pay("k", "https://id.example")).expect(t, 201, "")
	staging := p.config()
	staging.Service = "staging"
	startGatewayWith(t, p.up, staging, Deps{Keeper: p.keeper}).send(p.pay("k", "https://staging.example")).expect(t, 201, "").replayed(t, "false")
}

func TestSimultaneousIssuers(t *testing.T) {
	for name, c := range map[string]struct{ first, second []string }{
		"unlisted": {}, "in opposite orders": {[]string{domain, customDomain}, []string{customDomain, domain}},
	} {
		t.Run(name, func(t *testing.T) {
			p := newProvider(t)
			var runs sync.Map
			p.up = startUpstream(t, func(n int, r *http.Request, conn net.Conn) bool {
				if _, again := runs.LoadOrStore(r.Header.Get(onced.KeyHeader), true); again {
					t.Errorf("the key %s ran twice", r.Header.Get(onced.KeyHeader))
				}
				return respondWith(created)(n, r, conn)
			})
			first, second := p.gateway(c.first...), p.gateway(c.second...)
			for i := range 30 {
				key := fmt.Sprint("k", i)
				a, b := first.dial(p.pay(key, domain)), second.dial(p.pay(key, customDomain))
				first.read(a)
				second.read(b)
				if got := first.send(p.pay(key, domain)); got.status != 201 { // If both gave way, the retry runs.
					got.expectOtherIssuer(t)
				}
			}
			first.expectRuns(30)
		})
	}
}

func TestIssuersFailClosed(t *testing.T) {
	p := newProvider(t)
	gw := p.gateway()
	gw.send(p.pay("old", domain)).expect(t, 201, "")
	unchecked := startGatewayWith(t, p.up, p.config(), Deps{Keeper: p.keeper, Internal: unlistedKeeper{p.keeper}})
	unchecked.send(p.pay("old", domain)).expect(t, 201, "").replayed(t, "true")
	unchecked.send(p.pay("new", domain)).expect(t, 503, onced.CodeUnavailable)
	gw.expectRuns(1)
	gw.send(p.pay("new", domain)).expect(t, 201, "").replayed(t, "false")
}
