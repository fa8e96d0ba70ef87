package routes

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/onced/onced"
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
