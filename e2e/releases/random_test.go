//go:build e2e && long && linux

package releases

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/onced/onced/lab/testenv"
)

const oddRequests = 5000

// TestRandomRetries sends odd requests through the gateways and the middleware of each release, and repeats them through
// the current ones. Both use the same current node. Whatever a release has run, the current programs must replay.
func TestRandomRetries(t *testing.T) {
	testenv.Processes(t)
	for _, r := range released {
		t.Run(string(r), func(t *testing.T) {
			rec := &recorder{site: newSite(t, current(t), t.TempDir(), nil), release: released[len(released)-1]}
			rec.configure("")
			rec.startNodes()
			rec.startFrontends()
			old := newSite(t, r.build(t, r.source(t)), t.TempDir(), nil)
			old.service, old.addrs[toAPI] = rec.service, rec.addrs[toAPI]
			for _, name := range []string{"shop.yaml", "nosecret.yaml", "gateway.token", "gateway.secret"} {
				write(t, old.path(name), rec.read(name))
			}
			must(t, os.Symlink(rec.path("blobs"), old.path("blobs")))
			old.startFrontends()

			var sent, replayed atomic.Int64
			var clients sync.WaitGroup
			for range 16 {
				clients.Go(func() {
					for n := sent.Add(1); n <= oddRequests && !t.Failed(); n = sent.Add(1) {
						req := oddRequest(n)
						_, first := req.send(old.addrs[req.To])
						want, second := req.send(old.addrs[req.To])
						if errors.Join(first, second) != nil || !want.replayed() { // The release has refused the request.
							continue
						}
						if got := rec.send(req); !got.decoded().matches(want.decoded()) {
							t.Errorf("%s\ngot  %s\nwant %s", req, got, want)
						}
						if count := replayed.Add(1); count%1000 == 0 {
							t.Logf("%d replays after %d of %d requests", count, n, oddRequests)
						}
					}
				})
			}
			clients.Wait()
			if t.Logf("compared %d replays", replayed.Load()); replayed.Load() < oddRequests/2 {
				t.Error("the release has run too few requests")
			}
		})
	}
}

// dice makes random parts of requests.
type dice struct{ *rand.Rand }

func (d dice) pick(choices ...string) string { return choices[d.IntN(len(choices))] }

// some joins up to limit results of part.
func (d dice) some(limit int, separator string, part func() string) string {
	parts := make([]string, d.IntN(limit+1))
	for i := range parts {
		parts[i] = part()
	}
	return strings.Join(parts, separator)
}

// oddRequest returns the request with the number n, which is its seed and a part of its key.
func oddRequest(n int64) request {
	d := dice{rand.New(rand.NewPCG(30, uint64(n)))}
	segments := func() string {
		return d.some(3, "", func() string {
			return "/" + d.pick("a", "A", "%41", "%2f", "é", "%c3%a9", "a+b", "a%20b", ";x=1", "%25", "a.", ":@", "")
		})
	}
	r := charge(d.pick("shop", "shop", "shop", "nosecret", toMiddleware))
	switch r.To {
	case "shop":
		r = r.at(d.pick("POST /charge"+segments(), "PATCH /CHARGE/", "PUT /orders/7"+segments(), "POST /ignore", "POST /ignore", "POST /raw",
			"POST /nobody", "POST /headers", "POST /stripe", "POST /ietf", "POST /realtime"))
	case toMiddleware:
		r = r.at(d.pick("POST /charge", "PATCH /scoped/a", "POST /mounted/a", "POST /parsed/a") + segments())
	}
	if query := d.some(3, "&", func() string {
		return d.pick("a", "A", "%61", "b[]", "%zz", "") + d.pick("", "=", "=1", "=x+y", "=%20", "=;")
	}); query != "" {
		r.Target += "?" + query
	}
	r = r.with(
		"Idempotency-Key: "+fmt.Sprintf(d.pick("%d", `"%d"`, `"a, \"%d\\"`, "%d/..%%2F", "\t%d ", `'%d'"`), n),
		"X-Account: "+d.pick("acme", "Acme", "a.b:c@d_-", "a@"+strings.Repeat("x", 22), strings.Repeat("a", 128)),
		"Authorization: "+d.pick("Bearer x", "bEARER   x y", "x", "Basic\tYQ==", "É é"),
		"X-Then: "+d.pick("", "", "402", "gzip", "br", "zstd", "binary", "large", "large gzip", "204", "303"),
	)
	for range d.IntN(4) {
		r.Header = append(r.Header, d.pick("X-Currency: eur", "x-currency:", "X-Region: a, b", "X_Region: c", "Connection: X-Region",
			"X-HTTP-Method-Override: post", "X-Http-Method: LOCK ,", "X_Method_Override: head", "X-Original-URL: /x?y", "X-Rewrite-Url: http://h/z",
			"X-Forwarded-Prefix: /charge", "Script-Name: /o", "X-Forwarded-Host: h", "Accept-Encoding: identity", "Accept-Encoding: gzip;q=0, *",
			"Accept-Encoding: x-gzip, br", "Origin: https://shop.example", "Content-Type: text/json"))
	}
	switch d.IntN(6) {
	case 0:
		r = r.upload(d.pick("b", "a-b"), d.pick("", "x", "\r\n--b", "\r\n--b\r\n\r\n", "\xff"))
	case 1:
		r = r.body(d.pick(formType, "text/plain", ""), d.pick("", "a=1&b=%20", "b=2&a=1", "\xff"))
	default:
		r = r.body(d.pick(jsonType, jsonType, "Application/JSON;charset=UTF-8", "a/b+json; x=\"Y\"", "text/json", "text/plain", formType, "json;"), d.json(3))
	}
	if len(r.Body) > 0 && d.IntN(8) == 0 {
		r.Body[d.IntN(len(r.Body))] = d.pick("\x00", " ", "\n", `"`, ",", "\xc3", "0")[0]
	}
	switch d.IntN(8) {
	case 0, 1:
		return r.coded(d.pick("gzip", "x-gzip", "deflate", "br", "zstd", "gzip, br", "identity", "compress"))
	case 2: // The body does not have the coding.
		return r.with("Content-Encoding: " + d.pick("gzip", "deflate", "br", "zstd", "GZIP,,"))
	}
	return r
}

// json returns a text that is JSON, or almost.
func (d dice) json(depth int) string {
	switch kind := d.IntN(4); {
	case depth > 0 && kind < 2:
		return "{" + d.some(4, ", ", func() string {
			return d.pick(`"sent_at"`, `"items"`, `"a/b"`, `"note"`, `"a"`, `"\u0061"`, `""`, `"é"`, `"\ud83d"`, `"Z"`, `"😀"`, `"\uffff"`) + ":" + d.json(depth-1)
		}) + "}"
	case depth > 0 && kind == 2:
		return "[" + d.some(3, ",", func() string { return d.json(depth - 1) }) + "]"
	}
	nested := 125 + d.IntN(6)
	return d.pick("1", "1.0", "-0", "1E+2", "01", "true", "null", `"x"`, `"\/\b\u0000"`, `"\ud83d\ude00"`, `"\ud83d"`, `"\ude00\ud83d"`, "\"\xff\"",
		`"\ufffd"`, "\"\ufffd\x7f\"", "\ufeff1", " \t1\r\n", strings.Repeat("[", nested)+strings.Repeat("]", nested), "["+strings.Repeat("0,", 200)+"0]")
}
