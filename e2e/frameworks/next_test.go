//go:build e2e && linux

package frameworks

import (
	"crypto/hmac"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"testing/fstest"
	"time"

	"github.com/onced/onced/lab/testenv"
)

// next is the service for Next.js, which uses the wrapper.
var next = framework{name: "next", runtime: "node", args: []string{"services/next"}, build: sync.OnceValues(buildNext)}

// buildNext builds the service together with the recipe of docs/webhooks.md, which gets a shorter lease.
func buildNext() ([]string, error) {
	page, err := os.ReadFile(root + "/docs/webhooks.md")
	recipe := regexp.MustCompile("(?s)## In Next.js\n.*?```js\n(.*?)```").FindSubmatch(page)
	if recipe == nil {
		return nil, errors.Join(errors.New("the manual has no recipe for webhooks in Next.js"), err)
	}
	route := strings.Replace(string(recipe[1]), "timeout:", "lease: '3s', timeout:", 1)
	dir := filepath.Join(scratch, "next")
	if err := os.CopyFS(dir, os.DirFS("services/next")); err != nil {
		return nil, err
	}
	if err := os.CopyFS(dir, fstest.MapFS{"app/webhooks/stripe/route.js": {Data: []byte(route)}}); err != nil {
		return nil, err
	}
	return testenv.BuildNext(dir)
}

func startNext(t *testing.T) *service {
	next.require(t)
	t.Parallel()
	return next.start(t, newProvider(t, sharedNode(t)), options{env: []string{"WEBHOOK_SECRET=" + secret}})
}

// deliver sends the order's key as an event of Stripe. The field pending_webhooks differs between real deliveries.
func (o order) deliver(path, signingSecret string, pending int) reply {
	body := fmt.Sprintf("{\n  \"id\": %q,\n  \"amount\": 10.0,\n  \"pending_webhooks\": %d\n}", o.key, pending)
	now := time.Now().Unix()
	mac := hmac.New(sha256.New, []byte(signingSecret))
	fmt.Fprintf(mac, "%d.%s", now, body)
	r := request{path: path, body: body}.build(o.Context(), o.service.addr, "")
	r.Header.Set("Stripe-Signature", fmt.Sprintf("t=%d,v1=%x", now, mac.Sum(nil)))
	return do(r)
}

// TestNextWebhooks kills the service after it has credited an event. The wrapper compares the body, and the recipe does not.
func TestNextWebhooks(t *testing.T) {
	s := startNext(t)
	for _, c := range []struct {
		path            string
		forged, changed int // the statuses
	}{
		{"/webhooks/wrapped", http.StatusUnauthorized, http.StatusConflict},
		{"/webhooks/stripe", http.StatusBadRequest, http.StatusOK},
	} {
		o := newOrder(t, s)
		o.wantStatus(o.deliver(c.path, "another secret", 2), c.forged)
		crediting, first := s.provider.hold(t, charging, o.key), make(chan reply, 1)
		go func() { first <- o.deliver(c.path, secret, 2) }()
		o.await(crediting)
		s.crash()
		if got := <-first; got.err == nil {
			t.Fatalf("the killed service responded with %s", got)
		}
		s.restart(t)
		eventually(t, func() error {
			if got := o.deliver(c.path, secret, 2); got.status != http.StatusOK {
				return errors.New(got.String())
			}
			return nil
		})
		o.wantStatus(o.deliver(c.path, secret, 1), c.changed)
		o.wantCharges(1)
	}
}

// TestNextRedirects checks that a handler runs once if it charges, and then redirects or calls notFound.
func TestNextRedirects(t *testing.T) {
	s := startNext(t)
	for way, status := range map[string]int{"redirect": 307, "permanentRedirect": 308, "returned": 307, "notFound": 404} {
		o := newOrder(t, s)
		for _, replayed := range []bool{false, true} {
			r := request{path: "/redirects/" + way}.build(o.Context(), s.addr, o.key)
			r.GetBody = nil // so that the client does not follow the redirect
			got := do(r)
			o.wantResult(got, status, replayed)
			if want := "http://shop.test/charges/" + o.wantCharges(1) + ";paid"; status != 404 && got.header.Get("Location") != want {
				t.Errorf("%s: got the headers %v, want the location %s", way, got.header, want)
			}
			if hasCookie := got.header.Get("Set-Cookie") != ""; hasCookie == replayed {
				t.Errorf("%s: got the headers %v, want a cookie only in the first response", way, got.header)
			}
		}
		r, err := http.NewRequestWithContext(o.Context(), http.MethodGet, s.provider.node+"/v1/keys/"+o.key, nil)
		must(t, err)
		r.Header.Set("Onced-Tenant", "alice")
		if got := do(r); !strings.Contains(got.body, "completed") || strings.Contains(got.body, "secret") {
			t.Errorf("%s: the record is %s, want it completed without the cookie", way, got.body)
		}
	}
}

// TestNextPays takes the account from a cookie of the NextRequest, and the order from the parameters of the route.
func TestNextPays(t *testing.T) {
	o := newOrder(t, startNext(t))
	pay := func(key string) reply {
		r := request{path: "/orders/" + o.key + "/pay"}.build(o.Context(), o.service.addr, key)
		r.Header.Set("Cookie", "customer=alice")
		return do(r)
	}
	o.wantResult(pay(o.key), http.StatusCreated, false)
	o.wantResult(pay(o.key), http.StatusCreated, true)
	o.wantProblem(pay(o.key+"-again"), http.StatusConflict, "guard_already_done")
	o.wantCharges(1)
}
