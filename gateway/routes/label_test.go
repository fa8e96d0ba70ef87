package routes

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/fingerprint"
)

// subjectOf returns the subject of a request. Each of headers is NAME: VALUE.
func subjectOf(t *testing.T, s *Settings, target, body string, headers []string) (*onced.Subject, error) {
	t.Helper()
	r := httptest.NewRequest(http.MethodPost, target, nil)
	for _, line := range headers {
		name, value, _ := strings.Cut(line, ": ")
		r.Header.Add(name, value)
	}
	m, err := s.Match(r)
	if err != nil || m.Policy == nil {
		t.Fatalf("%s has no route: %v", target, err)
	}
	return m.Subject(fingerprint.Request{Header: r.Header, Body: []byte(body), Coding: r.Header.Get("Content-Encoding")})
}

func TestLabelValues(t *testing.T) {
	const plain, form, another = "/orders/7/pay", "Content-Type: " + formType, "!another value"
	for _, c := range []struct{ source, target, body, header, want string }{ // A leading ! marks a part of the error.
		{"path:id", plain, "", "", "7"},
		{"path:id", "/ORDERS/%37/pay/", "", "", "7"},
		{"path:id", "/orders/M%C3%BCller%2050%25/pay", "", "", "Müller 50%"},
		{"path:id", "/orders/7%2F8/pay", "", "", another},
		{"path:id", "/orders/%2537/pay", "", "", another},
		{"path:id", "/orders/7;v=2/pay", "", "", another},
		{"path:id", "/orders/8/../7/pay", "", "", another},
		{"path:id", "/orders/8/pay", "", "X-Original-Url: " + plain, another},
		{"path:id", plain, "", "X-Original-Url: /shop" + plain, "7"},
		{"path:id", "/orders/7%20/pay", "", "", "!ends with a space"},
		{"path:id", "/orders/undefined/pay", "", "", "!missing value"},
		{"path:id", "/orders/" + strings.Repeat("7", 256) + "/pay", "", "", "!255"},
		{"path:rest", "/orders/7/a/b", "", "", "a/b"},
		{"header:X-Order", plain, "", "X-Order: 7", "7"},
		{"header:X-Order", plain, "", "", "!has none"},
		{"header:X-Order", plain, "", "X-Order: 7\nX-Order: 7", "!2 times"},
		{"header:X-Order", plain, "", "X-Order: 7\nX_order: 8", another},
		{"query:order", plain + "?%6Frder=%37&orders=8", "", "", "7"},
		{"query:order", plain + "?order=", "", "", "!empty"},
		{"query:order", plain + "?order=7&order=8", "", "", "!2 times"},
		{"query:order", plain + "?order=7&Order=8", "", "", another},
		{"query:order", plain + "?order=7&order[]=8", "", "", another},
		{"query:order", plain + "?order=7&a=1;order=8", "", "", another},
		{"query:order", plain + "?order=7", "", "X-Rewrite-Url: " + plain + "?order=8", another},
		{"query:order", plain + "?order=7", "order=8", form, another},
		{"query:order", plain + "?order=7", "order=7", form, "7"},
		{"form:pay[order]", plain, "pay%5Border%5D=A+1&pay[sum]=2", form, "A 1"},
		{"form:order_id", plain, "order_id=7&order.id=8", form, another},
		{"form:order", plain + "?order=8", "order=7", form, another},
		{"form:order", plain, "order=7", form + "\nContent-Encoding: br", "!cannot be decoded"},
		{"form:order", plain, "--b\r\nContent-Disposition: form-data; name=order\r\n\r\n7\r\n--b--", "Content-Type: multipart/form-data; boundary=b", "7"},
		{"body:/id", plain, `{"id":7,"_id":"x","n":{"id":8},"n":1}`, "", "7"},
		{"body:/id", plain, `{"\u0069d":"\u0037"}`, "", "7"},
		{"body:/id", plain, `{"id":7.0,"ID":"7"}`, "", "7"},
		{"body:/a~1b/1/id", plain, `{"a/b":[{"id":6},{"id":7}]}`, "", "7"},
		{"body:/id", plain, `{"id":7.5}`, "", "!neither a string nor an integer"},
		{"body:/id", plain, `{"id":[7]}`, "", "!neither a string nor an integer"},
		{"body:/id", plain, `{"id":null}`, "", "!empty"},
		{"body:/id", plain, `{"ID":7}`, "", "!has none"},
		{"body:/id", plain, `{"id":7,"id":8}`, "", "!2 times"},
		{"body:/id", plain, `{"id":7,"ID":8}`, "", another},
		{"body:/order_id", plain, `{"order_id":7,"orderId":8}`, "", another},
		{"body:/order/id", plain, `{"order":{"id":7},"Order":{"id":8}}`, "", another},
		{"body:/order/id", plain, `{"order":{"id":7},"order":{}}`, "", another},
		{"body:/id", plain + "?id=8", `{"id":7}`, "", another},
		{"body:/id", plain, `{"id":7}{"id":8}`, "", "!not valid JSON"},
		{"body:/id", plain, `{"id":7,`, "", "!not valid JSON"},
		{"body:/id", plain, `{"id":7}`, "Content-Encoding: br", "!cannot be decoded"},
	} {
		labels, headers := "labels: {order: '"+c.source+"'}", strings.FieldsFunc(c.header, func(c rune) bool { return c == '\n' })
		guarded, err := subjectOf(t, orders(t, labels+", once_per: order"), c.target, c.body, headers)
		unguarded, never := subjectOf(t, orders(t, labels), c.target, c.body, headers)
		switch reason, invalid := strings.CutPrefix(c.want, "!"); {
		case never != nil || invalid != (unguarded == nil):
			t.Errorf("%+v: without a guard, got %+v and the error %v", c, unguarded, never)
		case invalid && (onced.CodeOf(err) != onced.CodeInvalidRequest || !strings.Contains(err.Error(), reason) || !strings.Contains(err.Error(), "the label order")):
			t.Errorf("%+v: got %+v and the error %v", c, guarded, err)
		case !invalid && (err != nil || !guarded.HasLabel("order", c.want) || guarded.Validate() != nil):
			t.Errorf("%+v: got %+v and the error %v", c, guarded, err)
		}
	}
}

func TestEscapedSlashInALabel(t *testing.T) {
	s, err := compileText("single", payRoute("once_per: order"))
	if err != nil {
		t.Fatal(err)
	}
	if got, err := subjectOf(t, s, "/orders/gid:%2F%2Fshop%2F7/pay", "", nil); !got.HasLabel("order", "gid://shop/7") {
		t.Errorf("got %+v and the error %v", got, err)
	}
}

// FuzzLabelInJSON compares the walk with the parser of keys.
func FuzzLabelInJSON(f *testing.F) {
	for _, seed := range []string{`{"a":{"b":"x"}}`, `{"a":[{"b":1}]}`, `{"a":{"b":1]`, `[`} {
		f.Add([]byte(seed))
	}
	fields, _ := fingerprint.ParseFields([]string{"/a/b"})
	f.Fuzz(func(t *testing.T, body []byte) {
		s, err := inJSON(fingerprint.Request{Body: body}, []string{"a", "b"})
		if literals, ok := fields.Literals(body); ok && (err == errNotJSON || err == nil && (len(s.values) == 1) != (literals[0] != "")) {
			t.Fatalf("%q has %q, but got %+v and the error %v", body, literals[0], s, err)
		}
	})
}
