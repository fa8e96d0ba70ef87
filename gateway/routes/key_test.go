package routes

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"mime/multipart"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/fingerprint"
)

// keyMatch returns the match of a POST /hook for a route with these options.
func keyMatch(t *testing.T, options string) Match {
	t.Helper()
	c, err := decode("gateway: {upstream: http://h, account: single, routes: [{match: POST /hook, " + options + "}]}")
	if err != nil {
		t.Fatal(err)
	}
	s, err := Compile(c, nil)
	if err != nil {
		t.Fatal(err)
	}
	r, _ := http.NewRequest("POST", "/hook", nil)
	m, err := s.Match(r)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func TestKeyFrom(t *testing.T) {
	const several = "key_from: [header:idempotency-key, header:X-Event, body:/event_id, body:/id]"
	const joined = "key_from: [[body:/customer, header:X-Period, body:/invoice], header:Old-Key]"
	long := strings.Repeat("x", 200)
	for _, tc := range []struct {
		options string
		header  string // "Name: value" lines
		body    string
		scope   string
		key     string // "" means an error
		err     string // part of its text
	}{
		{"", "Idempotency-Key: a", "", "", "a", ""},
		{"", "X-Event: a", `{"id":1}`, "", "", "idempotency_key_required: the request has no Idempotency-Key header"},
		{"key_from: [header:X-Event]", "Idempotency-Key: a\nX-Event: \"b\"", "", "", "b", ""},
		{"key_from: [header:X-Event], scope: route", "X-Event: b", "", "POST /hook", "b", ""},
		{several, "X-Event: b\nIdempotency-Key: a", "", "", "a", ""},
		{several, "X-Event: b", `{"id":1}`, "", "b", ""},
		{several, "X-Event: b,c", `{"id":1}`, "", "", "idempotency_key_invalid: invalid X-Event header: the key has a comma"},
		{several, "X-Event: b\nX-Event: c", `{"id":1}`, "", "", "invalid X-Event header: the request has 2 keys"},
		{several, "X-Event: ", `{"id":1}`, "", "", "invalid X-Event header: the key is empty"},
		{several, "", `{"event_id":"e","id":"i"}`, "body:/event_id", `3:"e"`, ""},
		{several, "", `{"id":"e"}`, "body:/id", `3:"e"`, ""},
		{several + ", scope: route", "", `{"id":"e"}`, "POST /hook body:/id", `3:"e"`, ""},
		{several, "", `{"id":"42"}`, "body:/id", `4:"42"`, ""},
		{several, "", `{"id":42}`, "body:/id", `2:42`, ""},
		{several, "", `{"id":42.0}`, "body:/id", `4:42.0`, ""},
		{several, "", `{"id":true}`, "body:/id", `4:true`, ""},
		{several, "", `{"id":"\u0061\/\"b\\"}`, "body:/id", `9:"a/\"b\\"`, ""},
		{several, "", `{"id":"a b"}`, "body:/id", "sha256:jpamjWeV2tvpKdVKsRwYjkI4G91P7c2KAk5yZ4J6SCI", ""},
		{several, "", `{"id":"é"}`, "body:/id", "sha256:", ""},
		{several, "", `{"id":"` + long + `"}`, "body:/id", "sha256:", ""},
		{several, "", `{"event_id":null,"id":"e"}`, "", "", "the JSON field /event_id is null; as a key, it must be a string, a number, or a boolean"},
		{several, "", `{"id":{"a":1}}`, "", "", "the JSON field /id is an object"},
		{several, "", `{"id":[1]}`, "", "", "the JSON field /id is an array"},
		{several, "", `{"id":""}`, "", "", "the JSON field /id is empty"},
		{several, "", `{"id":"e","text":"\ud83d"}`, "body:/id", `3:"e"`, ""},
		{several, "", `{"id":"\ud83d"}`, "", "", "the JSON field /id is not valid Unicode"},
		{several, "", `{"id":"e","\ud83d":1}`, "", "", "must be valid JSON"},
		{several, "", `{"id":1,"id":1}`, "", "", "must be valid JSON without repeated members"},
		{several, "", `id=1`, "", "", "must be valid JSON"},
		{several, "", `{"id":1`, "", "", "must be valid JSON"},
		{several, "", `{"other":1}`, "", "", "idempotency_key_required: the request has no Idempotency-Key header or X-Event header or JSON field /event_id or JSON field /id"},
		{several, "", ``, "", "", "idempotency_key_required"},
		{several, "", `7`, "", "", "idempotency_key_required"},
		{joined, "X-Period: 7", `{"customer":"c","invoice":2}`, "body:/customer header:X-Period body:/invoice", `3:"c"1:71:2`, ""},
		{joined, "X-Period: a, b", `{"customer":"c","invoice":2}`, "", "", "invalid X-Period header"},
		{joined, "X-Period: 7", `{"customer":"c","invoice":null}`, "", "", "the JSON field /invoice is null"},
		{joined, "X-Period: 7\nOld-Key: k", `{"customer":null}`, "", "k", ""},
		{joined, "Old-Key: k", `{"customer":"c","invoice":2}`, "", "k", ""},
		{joined, "", `{"customer":"c","invoice":2}`, "", "", "the request has no X-Period header or Old-Key header"},
		{joined, "X-Period: 7", `{"customer":"c"}`, "", "", "the request has no JSON field /invoice or Old-Key header"},
		{"key_from: ['body:/a b/é']", "", `{"a b":{"é":1}}`, "body:/a%20b/%C3%A9", "1:1", ""},
		{"key_from: ['body:/" + long + "/" + long + "']", "", `{"` + long + `":{"` + long + `":1}}`, "route ", "1:1", ""},
		{"contract: ietf, key_pattern: '\".+\"', key_from: [header:X-Event, body:/id]", "X-Event: a", `{"id":1}`, "", "", "does not have the format"},
		{"contract: ietf, key_pattern: '\".+\"', key_from: [header:X-Event, body:/id]", "X-Event: \"a\"", ``, "", "a", ""},
		{"contract: ietf, key_pattern: '\".+\"', key_from: [header:X-Event, body:/id]", "", `{"id":1}`, "body:/id", "1:1", ""},
	} {
		m, h := keyMatch(t, tc.options), http.Header{}
		for line := range strings.Lines(tc.header) {
			name, value, _ := strings.Cut(strings.TrimSpace(line), ":")
			h.Add(name, strings.TrimSpace(value))
		}
		body := []byte(tc.body)
		if !m.Policy.KeyInBody(h) {
			body = nil
		}
		scope, key, err := m.Key(h, body, "")
		if tc.err != "" {
			if err == nil || !strings.Contains(err.Error(), tc.err) {
				t.Errorf("%s, %s %s: got %q and error %v, want error %q", tc.options, tc.header, tc.body, key, err, tc.err)
			}
			continue
		}
		if err != nil || !strings.HasPrefix(scope, tc.scope) || tc.scope == "" && scope != "" || !strings.HasPrefix(string(key), tc.key) ||
			!strings.HasPrefix(tc.key, "sha256:") && string(key) != tc.key {
			t.Errorf("%s, %s %s: got %q, %q, %v, want %q, %q", tc.options, tc.header, tc.body, scope, key, err, tc.scope, tc.key)
		}
		if onced.CheckScope(scope) != nil || !m.HasScope(scope) {
			t.Errorf("%s, %s %s: invalid scope %q", tc.options, tc.header, tc.body, scope)
		}
	}
	if _, _, err := keyMatch(t, several).Key(http.Header{}, []byte("x"), "br"); err == nil || !strings.Contains(err.Error(), `cannot be decoded (content encoding "br")`) {
		t.Errorf("a body with an unknown encoding: %v", err)
	}
}

// TestProtectsWithKeyFrom verifies which requests pass through if the key is optional.
func TestProtectsWithKeyFrom(t *testing.T) {
	p := keyMatch(t, "key: optional, key_from: [header:X-Event, [header:A, header:B]]").Policy
	for names, want := range map[string]bool{"": false, "Idempotency-Key": false, "X-Event": true, "A": false, "A B": true} {
		h := http.Header{}
		for _, name := range strings.Fields(names) {
			h.Set(name, "k")
		}
		if p.Protects(h) != want {
			t.Errorf("headers %q: want protected: %v", names, want)
		}
	}
}

// TestDerivedKeysDiffer verifies that two requests have the same key only if all parts of their keys are equal.
func TestDerivedKeysDiffer(t *testing.T) {
	m := keyMatch(t, "key_from: [[header:A, header:B, body:/c]]")
	header := rapid.StringMatching(`[1:"]{1,4}`)
	literal := rapid.StringMatching(`1{1,3}|"([1:]|\\"){1,3}"`)
	rapid.Check(t, func(t *rapid.T) {
		seen := map[onced.Key][]string{}
		for range 50 {
			parts := []string{header.Draw(t, "A"), header.Draw(t, "B"), literal.Draw(t, "c")}
			quote := func(s string) []string { return []string{`"` + strings.ReplaceAll(s, `"`, `\"`) + `"`} }
			_, key, err := m.Key(http.Header{"A": quote(parts[0]), "B": quote(parts[1])}, []byte(`{"c":`+parts[2]+`}`), "")
			if err != nil {
				t.Fatal(err)
			}
			if other := seen[key]; other != nil && !slices.Equal(other, parts) {
				t.Fatalf("%q and %q have the same key %q", other, parts, key)
			}
			seen[key] = parts
			if again, err := onced.ParseKey([]string{string(key)}, onced.MaxHeaderKeyBytes); err != nil || again != key {
				t.Fatalf("the service cannot read %q as a key: %v", key, err)
			}
		}
	})
}

const formType = "application/x-www-form-urlencoded"

// compileOrders compiles a route for POST /orders/{id}/{rest...}.
func compileOrders(options string) (*Settings, error) {
	c, err := decode("gateway: {upstream: http://h, account: single, routes: [{match: 'POST /orders/{id}/{rest...}', " + options + "}]}")
	if err != nil {
		return nil, err
	}
	return Compile(c, nil)
}

func orders(t testing.TB, options string) *Settings {
	t.Helper()
	s, err := compileOrders(options)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// keyOf returns "SCOPE KEY", "unprotected", or the error, as the gateway determines them.
func keyOf(s *Settings, target, mediaType, body string) string {
	r := httptest.NewRequest(http.MethodPost, target, nil)
	if mediaType != "" {
		r.Header.Set("Content-Type", mediaType)
	}
	m, err := s.Match(r)
	if err != nil {
		return err.Error()
	}
	if !m.Protects(r.Header) {
		return "unprotected"
	}
	if !m.Policy.KeyInBody(r.Header) {
		body = ""
	}
	scope, key, err := m.Key(r.Header, []byte(body), "")
	switch {
	case m.Policy.KeyOptional() && onced.CodeOf(err) == onced.CodeKeyRequired:
		return "unprotected after the body"
	case err != nil:
		return err.Error()
	}
	return scope + " " + string(key)
}

func TestKeyFromParts(t *testing.T) {
	const (
		multipartType = "multipart/form-data; boundary=b"
		part          = "--b\r\nContent-Disposition: form-data; name=\"k\"%s\r\n\r\nv\r\n--b--\r\n"
		optionalJSON  = "key: optional, key_from: [body:/k]"
		invalid       = "idempotency_key_invalid: "
	)
	for _, tc := range []struct{ options, target, mediaType, body, want string }{
		{"key_from: [path:id]", "/orders/a%3Ab", "", "", "path:id a:b"},
		{"key_from: [path:id], scope: route", "/orders/7/pay", "", "", "POST /orders/7/pay path:id 7"},
		{"key_from: [path:rest]", "/orders/7/a/b", "", "", "path:rest a/b"},
		{"key_from: [path:rest]", "/orders/7", "", "", invalid + "the path variable rest is empty"},
		{"key_from: [path:id]", "/orders/%C3%A9", "", "", "path:id sha256:"},
		{"key_from: [query:k]", "/orders/7?a=%&%6B=%76", "", "", "query:k v"},
		{"key_from: [query:k]", "/orders/7?K=v", formType, "k=v", "idempotency_key_required: the request has no query parameter k"},
		{"key_from: [query:k]", "/orders/7?k=v&k=v", "", "", invalid + "the request has the query parameter k 2 times"},
		{"key_from: [query:k]", "/orders/7?k=%zz", "", "", invalid + "the query parameter k is not correctly percent-encoded"},
		{"key_from: [query:k]", "/orders/7?k", "", "", invalid + "the query parameter k is empty"},
		{"key_from: [form:k]", "/orders/7?k=q", formType + ";charset=UTF-8;", "a=1&k=v", "form:k v"},
		{"key_from: [form:k]", "/orders/7", formType, "k=+", invalid + "the form field k is empty"},
		{"key_from: [form:k]", "/orders/7", formType, "k=" + strings.Repeat("a", maxKeyPart+1), invalid + "the form field k is longer than 8192 bytes"},
		{"key_from: [form:k]", "/orders/7", formType, "k=v" + strings.Repeat("&", fingerprint.MaxFormFields), invalid + "the key is in the form, but it has more than 10000 fields"},
		{"key_from: [form:k]", "/orders/7", "text/plain", "k=v", "idempotency_key_required: the request has no form field k"},
		{"key_from: [form:k]", "/orders/7", multipartType, fmt.Sprintf(part, ""), "form:k v"},
		{"key_from: [form:k]", "/orders/7", multipartType, fmt.Sprintf(part, `; filename="f"`), invalid + "the form field k is a file"},
		{"key_from: ['form:order[key]']", "/orders/7", formType, "order%5Bkey%5D=v", "form:order%5Bkey%5D v"},
		{"key_from: [form:k], key_pattern: '[0-9]+'", "/orders/7", formType, "k=a", invalid + "the key does not have the format"},
		{"key_from: [form:k]", "/orders/7", formType, "k={{.Key}}", invalid + `the form field k is "{{.Key}}", which looks like`},
		{"key_from: [form:k]", "/orders/7", formType, "k=None", invalid + `the form field k is "None"`},
		{"key_from: [path:id]", "/orders/undefined/pay", "", "", invalid + `the path variable id is "undefined"`},
		{"key_from: [[form:k, form:l]]", "/orders/7", formType, "k=1&l=None", "form:k form:l 1:14:None"},
		{"key_from: [[path:id, query:k, form:k]]", "/orders/7?k=q", formType, "k=ff", "path:id query:k form:k 1:71:q2:ff"},
		{"key_from: [body:/k, form:k]", "/orders/7", formType, "k=v", "form:k v"},
		{"key_from: [form:k, body:/k]", "/orders/7", formType, `{"k":"&k=x"}`, `body:/k 6:"&k=x"`},
		{"key_from: [query:k, form:k]", "/orders/7", formType, "k=v", "form:k v"},

		{"key: optional, key_from: [path:id]", "/orders/7", "", "", "path:id 7"},
		{"key: optional, key_from: [query:k]", "/orders/7?a=1", formType, "k=v", "unprotected"},
		{"key: optional, key_from: [query:k]", "/orders/7?k=v", "", "", "query:k v"},
		{"key: optional, key_from: [query:k]", "/orders/7?k=", "", "", invalid},
		{"key: optional, key_from: [form:k]", "/orders/7", "video/mp4", "k=v", "unprotected"},
		{"key: optional, key_from: [form:k]", "/orders/7", formType, "a=1", "unprotected after the body"},
		{"key: optional, key_from: [form:k]", "/orders/7", "Multipart/Form-Data; boundary=a:b", "--a:b", invalid + "the key is in the form, but its Content-Type has no valid boundary"},
		{"key: optional, key_from: [form:k]", "/orders/7", multipartType, fmt.Sprintf(part, "")[:50], invalid + "the key is in the form, but it is not a complete multipart body"},
		{optionalJSON, "/orders/7", "", `{"k":1}`, "body:/k 1:1"},
		{optionalJSON, "/orders/7", "", `{"k":null}`, "unprotected after the body"},
		{optionalJSON, "/orders/7", "", `{}`, "unprotected after the body"},
		{optionalJSON, "/orders/7", formType, `a=1`, "unprotected after the body"},
		// A service may find a key in these bodies.
		{optionalJSON, "/orders/7", "", `{"k":1,"k":1}`, invalid},
		{optionalJSON, "/orders/7", "", "\ufeff" + `{"k":1}`, invalid},
		{optionalJSON, "/orders/7", "", "\xff\xfe{\x00", invalid},
		{optionalJSON, "/orders/7", "application/json", `/* */ {"k":1}`, invalid},
	} {
		got := keyOf(orders(t, tc.options), tc.target, tc.mediaType, tc.body)
		if partial := strings.Contains(tc.want, "idempotency_key") || strings.HasSuffix(tc.want, "sha256:"); got != tc.want && !(partial && strings.HasPrefix(got, tc.want)) {
			t.Errorf("%s, %s %.60q: got %q, want %q", tc.options, tc.target, tc.body, got, tc.want)
		}
	}
}

// escapeRandomly percent-encodes a text in one of the many ways that mean the same.
func escapeRandomly(random *rand.Rand, text string) string {
	var b strings.Builder
	for _, c := range []byte(text) {
		if random.IntN(2) == 0 {
			fmt.Fprintf(&b, []string{"%%%02x", "%%%02X"}[random.IntN(2)], c)
		} else {
			b.WriteString(url.QueryEscape(string([]byte{c})))
		}
	}
	return b.String()
}

// randomRequest returns one of the requests whose parts with a kind have these values. Everything else in it is random.
func randomRequest(random *rand.Rand, kind string, values map[string]string) (target, mediaType, body string) {
	fields := [][2]string{{"other", fmt.Sprint(random.Int())}, {"K", "x"}, {"k2", "x"}}
	for _, name := range []string{"k", "l"} {
		if value, ok := values[name]; ok {
			fields = append(fields, [2]string{name, value})
		}
	}
	random.Shuffle(len(fields), func(i, j int) { fields[i], fields[j] = fields[j], fields[i] })
	var pairs []string
	for _, f := range fields {
		pairs = append(pairs, escapeRandomly(random, f[0])+"="+escapeRandomly(random, f[1]))
	}
	switch {
	case kind == "path":
		return "/orders/" + strings.ReplaceAll(escapeRandomly(random, values["k"]), "+", "%20") + "/pay", "", ""
	case kind == "query":
		return "/orders/1?" + strings.Join(pairs, "&"), "", ""
	case kind == "body":
		text, _ := json.Marshal(values)
		return "/orders/1", "application/json", string(text)
	case random.IntN(2) == 0:
		return "/orders/1", formType, strings.Join(pairs, "&")
	}
	var text bytes.Buffer
	w := multipart.NewWriter(&text)
	for _, f := range fields {
		w.WriteField(f[0], f[1])
	}
	w.Close()
	return "/orders/1", w.FormDataContentType(), text.String()
}

// TestKeysOfRandomRequests verifies that requests have the same scope and key exactly if the same parts have the same values.
func TestKeysOfRandomRequests(t *testing.T) {
	random := rand.New(rand.NewPCG(33, 2))
	pieces := []string{"a", "1:a", "3:", "1:", `"`, "sha256:", "a a", "a+a", "%61", "é", "&k=", strings.Repeat("a", 100)}
	value := func() (text string) {
		for range 1 + random.IntN(2) {
			text += pieces[random.IntN(len(pieces))]
		}
		return text
	}
	sources := []struct{ kind, keyFrom string }{
		{"path", "path:id"}, {"query", "query:k"}, {"form", "form:k"}, {"body", "body:/k"},
		{"query", "[query:k, query:l]"}, {"form", "[form:k, form:l]"}, {"form", "[form:l, form:k]"},
	}
	partsOf, keys := map[string]string{}, map[string]string{}
	for _, source := range sources {
		s := orders(t, "key_from: ["+source.keyFrom+"]")
		for range 1500 {
			values := map[string]string{"k": value()}
			if strings.HasPrefix(source.keyFrom, "[") {
				values["l"] = value()
			}
			parts := fmt.Sprintf("%s %q", source.keyFrom, values)
			for range 2 {
				target, mediaType, body := randomRequest(random, source.kind, values)
				key := keyOf(s, target, mediaType, body)
				bare := key[strings.LastIndex(key, " ")+1:]
				if parsed, err := onced.ParseKey([]string{bare}, onced.MaxHeaderKeyBytes); err != nil || string(parsed) != bare || !strings.HasPrefix(key, source.kind) {
					t.Fatalf("%s %q: %s", target, body, key)
				}
				if other, ok := partsOf[key]; ok && other != parts {
					t.Fatalf("%s and %s have the key %s", parts, other, key)
				}
				if other, ok := keys[parts]; ok && other != key {
					t.Fatalf("%s has the keys %s and %s", parts, key, other)
				}
				partsOf[key], keys[parts] = parts, key
			}
		}
	}
}

func TestIgnoredPathVariables(t *testing.T) {
	for _, tc := range []struct {
		ignore, a, b string
		equal        bool
	}{
		{"path:id", "/orders/1/pay", "/orders/2/pay", true},
		{"path:id", "/orders/1/pay", "/orders/1/refund", false},
		{"path:rest", "/orders/1/a/b", "/orders/1", true},
		{"path:rest", "/orders/1/a", "/orders/2/a", false},
		{"path:rest, path:id", "/orders/1/a", "/orders/2", true},
		{"path:id", "/orders/1 %2Fother", "/orders/2", false},
	} {
		p := orders(t, "fingerprint: {ignore_fields: ["+tc.ignore+"]}").Policies[0]
		if got := p.Compare(fingerprint.Request{Path: tc.a}) == p.Compare(fingerprint.Request{Path: tc.b}); got != tc.equal {
			t.Errorf("%+v: equal is %v", tc, got)
		}
	}
}

// TestPartsIdentifyRoutes verifies that a route's identity depends on which parts it names, not on their spelling.
func TestPartsIdentifyRoutes(t *testing.T) {
	seen := map[string]string{}
	for _, spellings := range [][]string{
		{"key_from: [query:id]"}, {"key_from: [form:id]"}, {"key_from: [path:id]"}, {"key_from: [path:rest]", "key_from: [path:rest...]"},
		{"fingerprint: {ignore_fields: [/a]}", "fingerprint: {ignore_fields: [body:/a, /a]}"},
		{"fingerprint: {ignore_fields: [form:a, query:a]}", "fingerprint: {ignore_fields: [query:a, form:a]}"},
		{"fingerprint: {ignore_fields: [form:a]}"}, {"fingerprint: {only_fields: [form:a]}"},
		{"fingerprint: {only_fields: [header:a]}", "fingerprint: {only_fields: [header:A]}"},
	} {
		for i, options := range spellings {
			identity := fmt.Sprint(orders(t, options).Policies[0].identity)
			if first, ok := seen[identity]; ok != (i > 0) || ok && first != spellings[0] {
				t.Errorf("%s has the identity of %q: %s", options, first, identity)
			}
			seen[identity] = spellings[0]
		}
	}
}

func TestImportedKeysOfParts(t *testing.T) {
	for _, value := range []string{"42", "a b", "1:a"} {
		s := orders(t, "key_from: [form:k]")
		at, err := s.Locate(http.MethodPost, "/orders/1", value)
		if want := keyOf(s, "/orders/1", formType, "k="+url.QueryEscape(value)); err != nil || at.Scope+" "+string(at.Key) != want {
			t.Errorf("%q: got %+v, error %v, want %s", value, at, err, want)
		}
	}
}
