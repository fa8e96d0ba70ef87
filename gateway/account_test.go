package gateway

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime/pprof"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/onced/onced"
)

// order returns a request with the key k and a Cookie line for each argument.
func order(cookies ...string) string {
	for i := range cookies {
		cookies[i] = "Cookie: " + cookies[i]
	}
	return post("/orders", "k", "item=1", cookies...)
}

func cookieConfig(r Route) Config {
	r.Match = "POST /orders"
	return Config{Tenant: "cookie:sid", Routes: []Route{r}}
}

// expectPrivate fails the test if a record or the log contains the word "private".
func (gw *testGateway) expectPrivate(log *logBuffer) {
	gw.t.Helper()
	page, err := gw.keeper.List(gw.t.Context(), onced.ListRequest{AllTenants: true})
	if err != nil {
		gw.t.Fatal(err)
	}
	text := log.String()
	for _, listed := range page.Records {
		rec, err := gw.keeper.Get(gw.t.Context(), onced.GetRequest{ID: listed.ID})
		text += fmt.Sprintf("%+v %+v %v\n", rec, rec.Response, err)
	}
	if strings.Contains(text, "private") {
		gw.t.Errorf("a cookie was stored or logged:\n%s", text)
	}
}

func TestCookieIsTheAccount(t *testing.T) {
	log := newLogBuffer()
	up := startUpstream(t, respondWith("HTTP/1.1 303 See Other\r\nLocation: /done\r\nContent-Length: 0\r\n\r\n"))
	gw := startGatewayWith(t, up, cookieConfig(Route{}), Deps{Logger: slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelDebug}))})

	gw.send(post("/orders", "k", "item=1", "Cookie: ad=1; sid=private1", "Connection: Cookie")).expect(t, 303, "").replayed(t, "false")
	if got := up.request(1); !strings.Contains(got, "Cookie: ad=1; sid=private1") {
		t.Errorf("the service did not receive the cookies:\n%s", got)
	}
	gw.send(order("ad=2", "sid=private1")).expect(t, 303, "").replayed(t, "true")
	gw.send("GET /.onced/operations/k HTTP/1.1\r\nHost: shop\r\nCookie: sid=private1\r\n\r\n").expect(t, 303, "")
	gw.send(order("ad=2")).expect(t, 401, onced.CodeUnauthenticated)
	gw.send(order("sid=private1", "sid=private2")).expect(t, 401, onced.CodeUnauthenticated)
	gw.expectRuns(1)
	gw.send(order("ad=1; sid=private2")).expect(t, 303, "").replayed(t, "false")
	gw.expectRuns(2)
	gw.expectPrivate(log)
}

func TestLookupHasTheCookieOfTheRetry(t *testing.T) {
	up := startUpstream(t, func(n int, r *http.Request, c net.Conn) bool {
		status := "404 Not Found"
		if r.Method == http.MethodPost {
			status = "500 Internal Server Error"
		} else if r.URL.Path == "/orders/k" && r.Header.Get("Cookie") == "sid=1" {
			status = "200 OK"
		}
		return respondWith("HTTP/1.1 "+status+"\r\nContent-Length: 0\r\n\r\n")(n, r, c)
	})
	gw := startGatewayWith(t, up, cookieConfig(Route{OnUnknown: "probe", Probe: "GET /orders/{key}"}), Deps{})
	gw.send(order("sid=1")).expect(t, 500, "")
	if gw.g.config.Load().Account.SetTenant(http.Header{}, "a_1") {
		t.Error("a lookup without the client's request would ask without its cookie, and find nothing")
	}
	gw.send(order("sid=1")).expect(t, 200, "").replayed(t, "true")
}

// startRotatingShop starts a service that gives sid the value privateN in its response number N. head returns the status
// of that response, and can add headers.
func startRotatingShop(t *testing.T, head func(n int) string) *fakeUpstream {
	t.Helper()
	return startUpstream(t, func(n int, r *http.Request, c net.Conn) bool {
		return respondWith(fmt.Sprintf("HTTP/1.1 %s\r\nSet-Cookie: sid=private%d; Path=/\r\nSet-Cookie: notice=1\r\nContent-Length: 0\r\n\r\n", head(n), n))(n, r, c)
	})
}

func seeOther(int) string { return "303 See Other" }

func TestReplacedCookieDoesNotRunAKeyAgain(t *testing.T) {
	log, up, config := newLogBuffer(), startRotatingShop(t, seeOther), cookieConfig(Route{KeepHeaders: []string{"Set-Cookie"}})
	gw := startGatewayWith(t, up, config, Deps{Logger: slog.New(slog.NewTextHandler(log, nil))})
	other := startGatewayWith(t, up, config, Deps{Keeper: gw.keeper})

	if got := gw.send(order("sid=private0")).expect(t, 303, "").header["Set-Cookie"]; len(got) != 2 {
		t.Errorf("the first response has the cookies %q", got)
	}
	if got := other.send(order("sid=private0")).replayed(t, "true").header["Set-Cookie"]; fmt.Sprint(got) != "[notice=1]" {
		t.Errorf("the replay has the cookies %q", got)
	}
	for _, cookie := range []string{"sid=private1", "sid=private1", "sid=private-later"} {
		if r := other.send(order(cookie)).expect(t, 409, onced.CodeConflict); !strings.Contains(r.body, `"retry":"stop"`) {
			t.Errorf("got %v, want the advice stop", r)
		}
	}
	gw.expectRuns(1)
	gw.send(post("/orders", "new", "item=1", "Cookie: sid=private1")).expect(t, 303, "")
	gw.expectRuns(2)
	if n := strings.Count(log.String(), "the service replaces the cookie"); n != 1 {
		t.Errorf("got %d warnings, want 1:\n%s", n, log)
	}
	gw.expectPrivate(log)
}

func TestCookieThatKeepsItsValueSeparatesAccounts(t *testing.T) {
	gw := startGatewayWith(t, startRotatingShop(t, seeOther), cookieConfig(Route{}), Deps{})
	gw.send(order("sid=private1")).expect(t, 303, "")
	gw.send(order("sid=private2")).expect(t, 303, "")
	gw.expectRuns(2)
}

func TestReleasedKeyRunsWithAReplacedCookie(t *testing.T) {
	up := startRotatingShop(t, func(n int) string {
		if n == 1 {
			return "302 Found\r\nOnced-Outcome: not-executed"
		}
		return seeOther(n)
	})
	gw := startGatewayWith(t, up, cookieConfig(Route{}), Deps{})
	gw.send(order("sid=expired")).expect(t, 302, "")
	gw.send(order("sid=private1")).expect(t, 303, "")
	gw.send(order("sid=private2")).expect(t, 409, onced.CodeConflict)
	gw.send(order("sid=expired")).expect(t, 409, onced.CodeConflict)
	gw.expectRuns(2)
}

// Another tab can replace the cookie before the response arrives.
func TestCookieThatChangesDuringAnOperation(t *testing.T) {
	arrived, finish := make(chan struct{}), make(chan struct{})
	gw := startGatewayWith(t, startRotatingShop(t, func(n int) string {
		if n == 2 {
			close(arrived)
			select {
			case <-finish:
			case <-t.Context().Done():
			}
		}
		return seeOther(n)
	}), cookieConfig(Route{}), Deps{})
	gw.send(post("/orders", "earlier", "", "Cookie: sid=someone")).expect(t, 303, "")
	first := gw.dial(order("sid=a"))
	<-arrived
	gw.send(order("sid=b")).expect(t, 409, onced.CodeConflict)
	close(finish)
	gw.read(first).expect(t, 303, "")
	gw.expectRuns(2)
}

// unlistedKeeper cannot list records.
type unlistedKeeper struct{ onced.Keeper }

func (unlistedKeeper) List(context.Context, onced.ListRequest) (onced.ListResult, error) {
	return onced.ListResult{}, unavailable()
}

func TestCookiesFailClosed(t *testing.T) {
	keeper, notes := newHookedKeeper(), newHookedKeeper()
	up := startRotatingShop(t, seeOther)
	unchecked := startGatewayWith(t, up, cookieConfig(Route{}), Deps{Keeper: keeper, Internal: unlistedKeeper{notes}})
	unchecked.send(order("sid=a")).expect(t, 503, onced.CodeUnavailable)
	unchecked.expectRuns(0)

	notes.hook(&notes.reserve, unavailable)
	unnoted := startGatewayWith(t, up, cookieConfig(Route{}), Deps{Keeper: keeper, Internal: notes})
	if got := unnoted.send(order("sid=a")).expect(t, 303, "").header["Set-Cookie"]; got != nil {
		t.Errorf("the client got %q, with which the key would run again", got)
	}
}

func TestCookieThatAnotherPageReplaces(t *testing.T) {
	const randomKey = "0b9d3c1e-6f0a-4c57-9d58-2a4be1f7c3aa"
	gw := startGatewayWith(t, startUpstream(t, func(n int, r *http.Request, c net.Conn) bool {
		head := "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 0\r\n"
		if r.URL.Path == "/login" {
			head += fmt.Sprintf("Set-Cookie: sid=private%d\r\n", n)
		}
		return respondWith(head+"\r\n")(n, r, c)
	}), cookieConfig(Route{}), Deps{})
	submit := func(key string, second int) {
		t.Helper()
		gw.send(post("/orders", key, "item=1", "Cookie: sid=a")).expect(t, 200, "")
		if got := gw.send(post("/orders", key, "item=1", "Cookie: sid=b")); got.status != second {
			t.Errorf("the key %s with another cookie: got %v", key, got)
		}
	}
	gw.send(post("/login", "", "")).expect(t, 200, "") // the first cookie replaces none
	submit(randomKey+"-1", 200)
	gw.send(post("/login", "", "", "Cookie: sid=a")).expect(t, 200, "")
	submit(randomKey+"-2", 409)
	submit("order-1", 200)
	gw.expectRuns(7)
}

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
			if err := gw.g.Drain(t.Context()); err != nil || gw.g.bodies.Used() > 0 {
				t.Errorf("the memory of bodies is still counted: %v (error: %v)", gw.g.bodies.Used(), err)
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

// tokenIssuer issues tokens with account: jwt:sub.
type tokenIssuer struct {
	t    *testing.T
	key  *ecdsa.PrivateKey
	file string // the public key
}

func newTokenIssuer(t *testing.T) *tokenIssuer {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	i := &tokenIssuer{t: t, key: key, file: filepath.Join(t.TempDir(), "keys.pem")}
	i.publish()
	return i
}

// publish writes the public key.
func (i *tokenIssuer) publish() {
	i.t.Helper()
	der, err := x509.MarshalPKIXPublicKey(i.key.Public())
	if err != nil {
		i.t.Fatal(err)
	}
	if err := os.WriteFile(i.file, pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der}), 0o600); err != nil {
		i.t.Fatal(err)
	}
}

// header returns an Authorization header with a new token that expires after a duration.
func (i *tokenIssuer) header(subject, id string, expires time.Duration) string {
	i.t.Helper()
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: i.key}, nil)
	if err != nil {
		i.t.Fatal(err)
	}
	claims := jwt.Claims{Subject: subject, ID: id, Expiry: jwt.NewNumericDate(time.Now().Add(expires))}
	token, err := jwt.Signed(signer).Claims(claims).Serialize()
	if err != nil {
		i.t.Fatal(err)
	}
	return "Authorization: Bearer " + token
}

// TestTokenAccount verifies that a client gets its replay with a refreshed token, but not with an expired one.
func TestTokenAccount(t *testing.T) {
	up, issuer := startUpstream(t, respondWith(created)), newTokenIssuer(t)
	c := Config{Tenant: "jwt:sub", JWTKeys: issuer.file, Routes: []Route{{Match: "POST /charge"}}}
	gw := startGatewayWith(t, up, c, Deps{})
	first := issuer.header("alice", "1", time.Hour)
	location := gw.send(charge("k", "x", async, first)).accepted(t)
	expired := gw.send(charge("k", "x", issuer.header("alice", "2", -time.Hour))).expect(t, 401, onced.CodeUnauthenticated)
	if got := expired.header.Get("WWW-Authenticate"); got != "Bearer" {
		t.Errorf("the 401 has the header WWW-Authenticate: %q", got)
	}
	refreshed := issuer.header("alice", "3", time.Hour)
	get := func(authorization string) reply {
		return gw.send("GET " + location + "?wait=20s HTTP/1.1\r\nHost: h\r\n" + authorization + "\r\n\r\n")
	}
	get(refreshed).expect(t, 201, "")
	get(issuer.header("bob", "4", time.Hour)).expect(t, 404, onced.CodeKeyNotFound)
	gw.send(charge("k", "x", refreshed)).expect(t, 201, "").replayed(t, "true")
	gw.expectRuns(1)
	if !strings.Contains(up.request(1), "\r\n"+first+"\r\n") {
		t.Errorf("the upstream did not receive the token:\n%s", up.request(1))
	}

	gw.send(charge("k", "x", issuer.header("bob", "5", time.Hour))).expect(t, 201, "").replayed(t, "false")
	if err := os.WriteFile(issuer.file, []byte("broken"), 0o600); err != nil {
		t.Fatal(err)
	}
	c.Upstream = "http://" + up.ln.Addr().String()
	if err := gw.g.Reload(c); err == nil || !strings.Contains(err.Error(), "jwt_keys") {
		t.Errorf("got error %v for a broken file", err)
	}
	gw.send(charge("k", "x", refreshed)).expect(t, 201, "").replayed(t, "true")

	replaced := newTokenIssuer(t)
	replaced.file = issuer.file
	replaced.publish()
	if err := gw.g.Reload(c); err != nil {
		t.Fatal(err)
	}
	gw.send(charge("k", "x", refreshed)).expect(t, 401, onced.CodeUnauthenticated)
	gw.send(charge("k", "x", replaced.header("alice", "6", time.Hour))).expect(t, 201, "").replayed(t, "true")
}

func TestReloadsOfRemoteKeys(t *testing.T) {
	issuer, down := newTokenIssuer(t), new(atomic.Bool)
	keys := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if down.Load() {
			w.WriteHeader(http.StatusBadGateway)
		} else {
			http.ServeFile(w, r, issuer.file)
		}
	}))
	defer keys.Close()
	gw := startGatewayWith(t, startUpstream(t, respondWith(created)), Config{Tenant: "jwt:sub", JWTKeys: keys.URL, Routes: []Route{{Match: "POST /charge"}}}, Deps{})
	request := charge("k", "x", issuer.header("alice", "1", time.Hour))
	reload := func(source string) reply {
		t.Helper()
		c := *gw.g.Config()
		c.JWTKeys = source
		if err := gw.g.Reload(c); err != nil {
			t.Fatal(err)
		}
		return gw.send(request)
	}
	gw.send(request).expect(t, 201, "")
	down.Store(true)
	reload(keys.URL).expect(t, 201, "")
	mistyped := *gw.g.Config()
	mistyped.JWTKeys += "/typo"
	if err := gw.g.Reload(mistyped); err == nil || !strings.Contains(err.Error(), "502") {
		t.Errorf("a URL without keys: got %v", err)
	}
	gw.send(request).expect(t, 201, "")
	got := gw.send(charge("k", "x", newTokenIssuer(t).header("alice", "2", time.Hour)))
	if got.status == 201 || strings.Contains(got.body, keys.URL) {
		t.Errorf("got %v, want a refusal without details of the provider", got)
	}
	down.Store(false)
	for i := range 10 {
		reload(keys.URL+"/"+strconv.Itoa(i)).expect(t, 201, "")
	}
	var goroutines strings.Builder
	pprof.Lookup("goroutine").WriteTo(&goroutines, 2)
	// A goroutine that has not run yet shows only its creator.
	if n := strings.Count(goroutines.String(), "jwks.(*Remote).Follow in goroutine"); n == 0 || n > 3 { // The last ones can still be returning.
		t.Errorf("%d goroutines follow the keys, want 1", n)
	}
	reload(issuer.file).expect(t, 201, "")
	gw.expectRuns(1)
}
