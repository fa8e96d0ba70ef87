//go:build e2e && linux

package releases

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"
)

// payment is an operation that the recorder sends through a gateway or the middleware.
type payment struct {
	name    string
	first   request
	second  *request  // can be nil
	next    *request  // a request with a new key that only the test sends, and that must run; can be nil
	retries []request // besides the first request; they may be equivalent to it, or conflict with it
	expect  expectation
}

func pay(name string, first request, retries ...request) payment {
	return payment{name: name, first: first, retries: retries}
}

func (p payment) that(e expectation) payment {
	p.expect = e
	return p
}

// then adds a request that the recorder sends once after the first one.
func (p payment) then(second request) payment {
	p.second, p.retries = &second, append(p.retries, second)
	return p
}

// admits adds a request with a new key that the payment's guard lets run.
func (p payment) admits(next request) payment {
	p.next = &next
	return p
}

// keyed returns a request of the payment with its name as the key, unless it has a key or the route needs none.
func (p payment) keyed(r request) request {
	hasKey := slices.ContainsFunc(r.Header, func(line string) bool { return strings.HasPrefix(line, "Idempotency-Key:") })
	if hasKey || strings.HasPrefix(r.Target, "/key/") {
		return r
	}
	return r.with("Idempotency-Key: " + p.name)
}

const (
	jsonType  = "application/json"
	formType  = "application/x-www-form-urlencoded"
	order     = `{"amount":1299,"currency":"eur"}`
	reordered = `{ "currency": "\u0065ur", "amount": 1299 }`
	other     = `{"amount":1,"currency":"eur"}`
)

// charge returns an ordinary request.
func charge(to string) request {
	return request{To: to}.at("POST /charge").with("Host: shop.example", "X-Account: acme").body(jsonType, order)
}

// coded returns the request with a compressed body.
func (r request) coded(codings string) request {
	r.Body = []byte(compress(codings, string(r.Body)))
	return r.with("Content-Encoding: " + codings)
}

// upload returns the request with a multipart form.
func (r request) upload(boundary, content string) request {
	return r.body("multipart/form-data; boundary="+boundary, strings.ReplaceAll(
		"--B\r\nContent-Disposition: form-data; name=\"amount\"\r\n\r\n1299\r\n"+
			"--B\r\nContent-Type: text/plain\r\nContent-Disposition: form-data; name=\"receipt\"; filename=\"r.txt\"\r\n\r\n"+content+"\r\n--B--\r\n",
		"--B", "--"+boundary))
}

// status returns the request for the status of an operation.
func (r request) status(path string) request {
	return r.at("GET /.onced/operations/"+path).body(jsonType, "")
}

// payments returns the payments that a release supports.
func payments(r release) []payment {
	all := append(identityPayments(), outcomePayments()...)
	all = append(all, middlewarePayments()...)
	if r == first { // Later releases refuse this key, and do not store a 307.
		shop := charge("shop")
		return append(all, pay("padded-key", shop.with(`Idempotency-Key: " padded "`)), pay("redirect", shop.with("X-Then: redirect")))
	}
	if r.since(level8) {
		all = append(all, featurePayments()...)
	}
	if r.since(level10) {
		all = append(all, orderPayments()...)
	}
	if r.since(level11) {
		all = append(all, keylessPayments()...)
	}
	if r.since(level12) { // Go knows this emoji only since version 1.27, which must not change the tenant.
		login := "Authorization: Bearer " + signed("\"sub\":\"ann\U0001fae9\"")
		all = append(all, pay("jwt-recent-emoji", charge("jwt").with(login)))
	}
	if r.since(withSetup) { // The tenants of these accounts differ only in their hashes.
		for _, account := range []string{"محمد", "أحمد"} {
			login := "Authorization: Bearer " + signed(`"sub":"`+account+`"`)
			all = append(all, pay("non-latin-account", charge("jwt").with(login)))
		}
	}
	return append(all, laterPayments()...)
}

// identityPayments vary everything that determines a tenant, a scope, a key, or a fingerprint.
func identityPayments() []payment {
	shop, node, bare := charge("shop"), charge(toNode), charge("nosecret")
	at := shop.at
	ignore := at("POST /ignore")
	return []payment{
		pay("json", shop, shop.body(jsonType, reordered), shop.body(jsonType, other), at("PATCH /charge"), at("POST /charge/")),
		pay("other-account", shop.with("X-Account: ann@example.com", "Idempotency-Key: json")),
		pay("account-like-a-hash", shop.with("X-Account: ann@3fK2mQ9xLp0aZr7TbVc1Yw")),
		pay("single", charge("single")),
		pay("cluster-secret", node.with("Authorization: Bearer sk_1"), node.with("Authorization: BEARER   sk_1")),
		pay("no-secret", bare.with("Authorization: Basic YW5uOnB3"), bare.with("Authorization: basic YW5uOnB3")),
		pay("no-scheme", bare.with("Authorization: SK_2")),

		pay("quoted", shop.with(`Idempotency-Key: "quoted"`), shop),
		pay("escapes", shop.with(`Idempotency-Key: "a, \"b\" \\ /%2F"`)),
		pay("longest-key", at("POST /stripe").with("Idempotency-Key: "+strings.Repeat("k", 255))),
		pay("scope", at("PUT /orders/a%20b/Items"), at("PUT /ORDERS/%61%20b/Items"), shop.status("scope?scope=PUT+%2FOrders%2Fa%2520b%2FItems")),
		pay("other-scope", at("DELETE /orders/7").with("Idempotency-Key: scope").body("", "")),
		pay("long-scope", at("PUT /orders/"+strings.Repeat("x", 300))),

		pay("path", at("POST /charge/caf%c3%a9/a:b,c"), at("POST /charge/caf%C3%A9/a%3Ab%2Cc")),
		pay("query", at("POST /charge?b=2&A=1&a=x+y&c"), at("POST /charge?c&A=1&a=x+y&b=2"), at("POST /charge?b=2&a=x+y&A=1&c")),
		pay("method-override", shop.with("X-HTTP-Method-Override: patch"), shop),
		pay("original-url", shop.with("X-Original-URL: /api/charge"), shop.with("X-Original-URL: /api/charge").body(jsonType, other)),
		pay("forwarded-prefix", at("POST /charge/eu").with("X-Forwarded-Prefix: /charge")),

		pay("json-values", shop.body("application/vnd.shop+json; Charset=UTF-8", `[1.0,-0,1e2,true,null,"\ud83d\ude00",{"b":{},"a":[]}]`)),
		pay("json-repeated", shop.body(jsonType, `{"a":1,"a":2}`), shop.body(jsonType, `{"a":1, "a":2}`)),
		pay("json-half-emoji", shop.body(jsonType, `{"a":"\ud83d"}`)),
		pay("json-deep", shop.body(jsonType, strings.Repeat("[", 130)+strings.Repeat("]", 130))),
		pay("form", shop.body(formType, "amount=1299&currency=eur"), shop.body(formType, "currency=eur&amount=1299")),
		pay("multipart", shop.upload("one", "paid"), shop.upload("two", "paid"), shop.upload("one", "void")),
		pay("bytes", shop.body("not a type", "\x00\xff")),
		pay("gzip", shop.coded("gzip"), shop, shop.coded("deflate")),
		pay("brotli", shop.coded("br"), shop, shop.body(jsonType, other).coded("br")),
		pay("zstd", shop.coded("gzip, zstd")),
		pay("unknown-coding", shop.coded("compress")),
		pay("raw", at("POST /raw").coded("br"), at("POST /raw")),
		pay("no-body", at("POST /nobody"), at("POST /nobody").body(formType, "a=1")),
		pay("headers", at("POST /headers").with("X-Currency: eur", "X-Currency: usd"), at("POST /headers").with("X-Currency: eur")),
		pay("ignore", ignore.body(jsonType, `{"sent_at":1,"items":[1,2],"a/b":{"note":1}}`),
			ignore.body(jsonType, `{"items":[3,2],"a/b":{}}`), ignore.body(jsonType, `{"items":[1,3],"a/b":{}}`)),
		pay("ignore-in-text", ignore.body("text/plain", `{"sent_at":1,"amount":2}`), ignore.body("text/plain", `{"sent_at":1,"amount":3}`)),
		pay("ignore-half-emoji", ignore.body(jsonType, `{"sent_at":1,"note":"\ud83d"}`)),
		pay("ignore-brotli", ignore.body(jsonType, `{"sent_at":1}`).coded("br"), ignore.body(jsonType, `{"sent_at":2}`).coded("br")),
	}
}

// outcomePayments vary the responses of the service, and so the states of the records.
func outcomePayments() []payment {
	shop := charge("shop")
	at := shop.at
	then := func(path, steps string) request { return at("POST " + path).with("X-Then: " + steps) }
	async := func(steps string) request { return then("/charge", steps).with("Prefer: respond-async") }
	plain := shop.with("Accept-Encoding: identity")
	return []payment{
		pay("declined", then("/charge", "402")),
		pay("no-content", then("/charge", "204")),
		pay("binary-response", then("/charge", "binary")),
		pay("cookie", then("/cookie", "402")),
		pay("gzip-response", then("/charge", "gzip").with("Accept-Encoding: gzip"), plain),
		pay("brotli-response", then("/charge", "br").with("Accept-Encoding: br"), plain),
		pay("zstd-response", then("/charge", "zstd"), plain),
		pay("blob", then("/charge", "large"), shop.status("blob")),
		pay("not-kept", charge("single").with("X-Then: large")),
		pay("ietf", at("POST /ietf"), at("POST /ietf").body(jsonType, other)),
		pay("stripe", then("/stripe", "500"), at("POST /stripe").body(jsonType, other)),
		pay("realtime", then("/realtime", "gzip")),
		pay("realtime-blob", then("/realtime", "large")),
		pay("async", async(""), shop, shop.status("async")),
		pay("async-running", async("hang"), shop.status("async-running")),
		pay("async-released", async("429"), shop.status("async-released")).that(runsAgain),
		pay("expired-response", at("POST /expire")),
		pay("rejected", then("/charge", "429")).that(runsAgain),
		pay("still-running", then("/charge", "hang")),
		pay("running-brotli", then("/charge", "hang").coded("br")),
		pay("failed", then("/charge", "500")),
		pay("lapsed-hold", then("/hold", "hang")),
		pay("lapsed-retry", then("/retry", "hang")).that(runsAgain),
		pay("lapsed-retry-brotli", then("/retry", "hang").coded("br")).that(runsAgain),
		pay("found", then("/probe/eu", "500")).then(then("/probe/eu", "find")),
		pay("retried", then("/retry", "500")).then(at("POST /retry")),
		pay("lookup-reported", then("/probe/eu", "500")).that(isFound),
		pay("lookup-lapsed", then("/probe/eu", "hang")).that(isFound),
		pay("lookup-brotli", then("/probe/eu", "500").coded("br")).that(isFound),
	}
}

func middlewarePayments() []payment {
	m := charge(toMiddleware)
	form := m.at("POST /parsed/charge").body(formType, "csrf=1&amount=1299")
	likeHash := m.with("X-Account: ann@3fK2mQ9xLp0aZr7TbVc1Yw")
	return []payment{
		pay("handler", m, m.body(jsonType, reordered), m.body(jsonType, other)),
		pay("handler-account-like-a-hash", likeHash, likeHash.body(jsonType, other)),
		pay("handler-path", m.at("PATCH /charge/caf%c3%a9?b=2&a=1")),
		pay("handler-scope", m.at("POST /scoped/7")),
		pay("handler-mounted", m.at("POST /mounted/charge")),
		pay("handler-gzip", m.coded("gzip").with("X-Then: gzip", "Accept-Encoding: gzip")),
		pay("handler-multipart", m.upload("one", "paid"), m.upload("two", "paid")),
		pay("handler-parsed-form", form, form.at("POST /parsed/refund")),
		pay("handler-parsed-upload", form.upload("one", "paid")),
		pay("handler-running", m.with("X-Then: hang")),
		pay("handler-unknown", m.with("X-Then: 500")),
	}
}

// laterPayments need more than the first release.
func laterPayments() []payment {
	bearer := func(claims string) request { return charge("jwt").with("Authorization: Bearer " + signed(claims)) }
	ann := bearer(`"sub":"ann"`)
	at := ann.at
	event := func(id string) request {
		return at("POST /key/body").body(jsonType, `{"event":{"id":`+id+`}}`)
	}
	return []payment{
		pay("jwt", ann, bearer(`"sub":"ann","jti":"2"`)),
		pay("jwt-issuer", bearer(`"sub":"Zoë <z@example.com>","iss":"https://id.example"`)),
		pay("acp", at("POST /acp"), at("POST /acp").body("application/json; charset=utf-8", `{"amount":12.99e2,"currency":"eur"}`)),
		pay("only-fields", at("POST /only"), at("POST /only").body(jsonType, `{"amount":1299,"currency":"eur","a":1}`), at("POST /only").body(jsonType, other)),
		pay("key-in-header", at("POST /key/header").with("X-Delivery: d-1")),
		pay("key-in-body", event(`"evt_1"`), event(`"\u0065vt_1"`).coded("gzip")),
		pay("key-digest", event(`"évt 2"`)),
		pay("key-in-parts", at("POST /key/parts").with("X-Delivery: d-2").body(jsonType, `{"amount":1.50,"a b":true}`)),
		pay("redirect", charge("shop").with("X-Then: redirect")).then(charge("shop").at("POST /charge/moved")),
		pay("handler-any-account", charge(toMiddleware).with("X-Account: Zoë <z@example.com>")),
	}
}

const jwtSecret = "6f1c0b7de2a9485fb3c4a0e97d215c68"

// signed returns a JWT that expires in the year 2200.
func signed(claims string) string {
	encode := base64.RawURLEncoding.EncodeToString
	text := encode([]byte(`{"alg":"HS256"}`)) + "." + encode(fmt.Appendf(nil, `{%s,"exp":7258118400}`, claims))
	mac := hmac.New(sha256.New, []byte(jwtSecret))
	mac.Write([]byte(text))
	return text + "." + encode(mac.Sum(nil))
}
