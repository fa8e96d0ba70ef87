package routes

import (
	"fmt"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/onced/onced/internal/fingerprint"
)

const validPays = "order: path:id, lookup: 'GET /o/{id}'"

// paysRoute returns a route with the content of pays, and other options.
func paysRoute(pays string, options ...string) string {
	return "{match: 'POST /orders/{id}/pay', pays: {" + pays + "}, " + strings.Join(options, ", ") + "}"
}

func TestInvalidPays(t *testing.T) {
	for _, c := range [][2]string{
		{paysRoute("order: path:id"), "pays: lookup: required"},
		{paysRoute("lookup: GET /o"), "pays: order: required"},
		{paysRoute("order: id, lookup: GET /o"), "expected header:NAME"},
		{paysRoute("order: path:order, lookup: GET /o"), "expected path:id"},
		{paysRoute("order: header:cookie, lookup: GET /o"), "credentials"},
		{paysRoute("order: [path:id, path:id], lookup: GET /o"), "listed twice"},
		{paysRoute("order: [query:a, query:b, query:c, query:d, query:e], lookup: GET /o"), "5 parts"},
		{paysRoute("order: path:id, lookup: GET /o"), "must contain {id}"},
		{paysRoute("order: header:X-Order, lookup: GET /o"), "must contain {header:X-Order}"},
		{paysRoute("order: [path:id, body:/n], lookup: 'GET /o/{id}'"), "must contain {body:/n}"},
		{paysRoute("order: [path:id, body:/n], lookup: 'GET /o/{order}'"), "unknown variable {order}"},
		{paysRoute("order: path:id, lookup: 'GET /o/{key}'"), "unknown variable {key}"},
		{paysRoute("order: path:id, lookup: 'GET /o/{id}/{@7}'"), "unknown variable {@7}"},
		{paysRoute("order: path:id, lookup: 'GET /o/{{id}}'"), "braces"},
		{paysRoute("order: path:id, lookup: 'POST /o/{id}'"), "must be GET"},
		{paysRoute("order: path:id, lookup: '/o/{id}'"), "expected one such as"},
		{paysRoute("order: path:id, lookup: 'GET http://{id}.shop/o/{id}'"), "host cannot have a variable"},
		{paysRoute("order: path:id, lookup: 'GET http://shop{body:/a}/{id}'"), "host cannot have a variable"},
		{paysRoute("order: path:id, lookup: 'GET http://shop:id/{id}'"), "invalid URL"},
		{paysRoute("order: path:id, lookup: 'GET {query:scheme}://shop/{id}'"), "invalid lookup"},
		{paysRoute("order: path:id, lookup: 'GET ftp://shop/{id}'"), "expected http://"},
		{paysRoute("order: path:id, lookup: 'GET http://a:b@shop/{id}'"), "expected them in lookup_headers"},
		{paysRoute("order: [header:X-Shop, path:id], lookup: 'GET http://shop/{id}'"), "must contain {header:X-Shop}"},
		{"{match: 'HEAD /{id}', pays: {" + validPays + "}}", "GET, which covers HEAD"},
		{paysRoute(validPays + ", field: status"), "JSON pointer"},
		{paysRoute(validPays + `, name: "a\nb"`), "the name in pays"},
		{paysRoute(validPays + ", paid: [a]"), "only listed values count"},
		{paysRoute(validPays + ", paid: [1], unpaid: ['1']"), "also listed in paid"},
		{paysRoute(validPays, "on_unknown: retry"), "pays again without proof"},
		{paysRoute(validPays, "key: optional"), "requires pays.proof"},
		{paysRoute(validPays+", proof: true", "key: optional"), "excludes account: single"},
		{paysRoute(validPays, "key: off"), "no effect"},
		{paysRoute(validPays, "labels: {a: query:a, b: query:a, c: query:a, d: query:a, e: query:a, f: query:a, g: query:a, h: query:a}"), "9 labels"},
		{"{match: 'POST /o/{order}', pays: {order: body:/id, lookup: 'GET /o/{order}'}}", "must contain {body:/id}"},
		{"{match: 'POST /eu/{id}/pay'}, {match: 'POST /{shop}/{id}/pay', pays: {order: [path:shop, path:id], lookup: 'GET /{shop}/{id}'}}", "would escape its pays"},
		{paysRoute(validPays) + ", {match: 'POST /v2/{id:int}', pays: {" + validPays + "}}", "int in both"},
	} {
		if _, err := compileText("single", c[0]); !strings.Contains(fmt.Sprint(err), c[1]) {
			t.Errorf("%s: got %v, want %q", c[0], err, c[1])
		}
	}
}

func TestPaysLookupURL(t *testing.T) {
	const unsafe = "cannot be part of the path"
	for _, c := range []struct{ order, lookup, value, want string }{
		{"path:id", "/o/:id/", "", "[7] /o/7/"},
		{"path:id", "/o/{order}?s={query:shop}", "", "[7] /o/7?s=eu"},
		{"[query:shop, body:/a/b]", "/{query:shop}/{body:/a/b}/{path:id}", "3", "[eu 3] /eu/3/7"},
		{"[header:X-Shop, path:id]", "/o/{id}", "", "[us 7] /o/7"},
		{"body:/a/b", "/o/{order}", `"é 1"`, "/o/%C3%A9%201"},
		{"body:/a/b", "/o?n={order}", `"../1&n=2 #"`, "/o?n=..%2F1%26n%3D2%20%23"},
		{"body:/a/b", "/o/{order}", `".."`, unsafe},
		{"body:/a/b", "/o/{order}", `"8/../9"`, unsafe},
		{"body:/a/b", "/o/{order}", `"8?x"`, unsafe},
		{"body:/a/b", "/o/{order}", `"%38"`, unsafe},
		{"body:/a/b", "/o/{order}", `"undefined"`, "missing value"},
		{"body:/a/b", "/o/{order}", `1,"b":2`, "2 times"},
		{"[header:X-Shop, path:id]", "https://[::1]:8443/{header:X-Shop}/:id/", "", "[us 7] https://[::1]:8443/us/7/"},
		{"body:/a/b", "http://shop?n={order}", `"@other/"`, " http://shop/?n=%40other%2F"},
		{"body:/a/b", "http://shop/{order}", `"@other"`, " http://shop/@other"},
		{"body:/a/b", "http://shop/{order}", `"/other"`, unsafe},
		{"query:order", "/o/{order}", "", "has none"},
	} {
		s, err := compileText("single", paysRoute("order: "+c.order+", lookup: 'GET "+c.lookup+"'"))
		if err != nil {
			t.Fatal(err)
		}
		r := httptest.NewRequest("POST", "/orders/7/pay?shop=eu", nil)
		r.Header.Set("X-Shop", "us")
		m, _ := s.Match(r)
		payment, target, err := m.Payment(fingerprint.Request{Header: r.Header, Body: []byte(`{"a":{"b":` + c.value + "}}")})
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprint(payment.Order, target)
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}

func TestPaysStatus(t *testing.T) {
	s, err := compileText("single", paysRoute(validPays+", field: /a~1b/0, paid: [true, 2, 00], unpaid: ['null', pending], pending: [1.5]"))
	if err != nil {
		t.Fatal(err)
	}
	for value, want := range map[string]string{
		`[ true ]`: "paid", `[2.0]`: "paid", `["2"]`: "paid", `["00"]`: "paid", `[null]`: "unpaid", `["pending"]`: "unpaid", `[1.5]`: "pending",
		`[]`: "the body has no field", `null`: "the body has no field", `[{}]`: "the field /a~1b/0 is an object",
		`["failed"]`: `the field /a~1b/0 has the value "failed"`, `[""]`: `the field /a~1b/0 has the value ""`,
		`["a@shop.example"]`:  "the field /a~1b/0 has another value",
		`[true],"a/b":[null]`: "the body is not valid", `[null`: "the body is not valid", `[null]}{`: "the body is not valid",
	} {
		status, err := s.Policies[0].OrderStatus([]byte("\ufeff{\"name\":\"\xe9\",\"a/b\":" + value + "}\n"))
		if got := fmt.Sprint(status, err); !strings.HasPrefix(got, want) {
			t.Errorf("%s: got %s, want %s", value, got, want)
		}
	}
}

func TestKeylessPaysExcludesALookupByKey(t *testing.T) {
	_, err := compileText("cookie:id", paysRoute(validPays+", proof: true", "key: optional", "on_unknown: lookup", "lookup: 'GET /c/{key}'"))
	if !strings.Contains(fmt.Sprint(err), "excludes a lookup by key") {
		t.Errorf("got %v", err)
	}
}

func TestTrailingSlashChangesNothing(t *testing.T) {
	var digests []string
	for _, slash := range []string{"", "/"} {
		s, err := compileText("single", "{match: 'POST /{id}/pay"+slash+"', scope: route, pays: {"+validPays+"}}")
		if err != nil {
			t.Fatal(err)
		}
		for _, path := range []string{"/7/pay", "/7/pay/"} {
			if m, err := s.Match(httptest.NewRequest("POST", path, nil)); err != nil || m.Policy == nil {
				t.Errorf("%s does not match %s: %v", s.Policies[0].Match, path, err)
			}
		}
		digests = append(digests, new(s.Describe(s.Policies[0], "shop")).Digest())
	}
	if digests[0] != digests[1] {
		t.Error("the slash changes the settings of the route")
	}
}
