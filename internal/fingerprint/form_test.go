package fingerprint

import (
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"mime/multipart"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"testing"
)

type testField struct{ name, value string }

func urlEncoded(fields []testField) Request {
	var pairs []string
	for _, f := range fields {
		pairs = append(pairs, url.QueryEscape(f.name)+"="+url.QueryEscape(f.value))
	}
	return req(urlEncodedType, strings.Join(pairs, "&"))
}

// multipartForm has a new boundary each time. Fields whose names begin with "file" are files.
func multipartForm(fields []testField) Request {
	var body bytes.Buffer
	w := multipart.NewWriter(&body)
	for _, f := range fields {
		if strings.HasPrefix(f.name, "file") {
			file, _ := w.CreateFormFile(f.name, "a.txt")
			io.WriteString(file, f.value)
		} else {
			w.WriteField(f.name, f.value)
		}
	}
	w.Close()
	return req(w.FormDataContentType(), body.String())
}

// compared returns the fingerprint that decides between two records of this release.
func compared(d *Digester, r Request) string {
	if corrected, ok := d.Corrected(r); ok {
		return corrected
	}
	return d.Sum(r)
}

// TestFormsAreComparedByMeaning checks random forms: two match exactly if each name has the same values in the same order.
func TestFormsAreComparedByMeaning(t *testing.T) {
	random := rand.New(rand.NewPCG(33, 1))
	names, values := []string{"a", "b", "a=b", "é", "file"}, []string{"", "1", "&b=1", "\r\n--"}
	for name, encode := range map[string]func([]testField) Request{"URL-encoded": urlEncoded, "multipart": multipartForm} {
		d := digester(t, Options{})
		meanings, sums, reordered := map[string]string{}, map[string]string{}, map[string]bool{}
		for range 4000 {
			var fields []testField
			byName := map[string][]string{}
			for range 1 + random.IntN(3) {
				f := testField{names[random.IntN(len(names))], values[random.IntN(len(values))]}
				fields, byName[f.name] = append(fields, f), append(byName[f.name], f.value)
			}
			r := encode(fields)
			meaning, sum := fmt.Sprintf("%q", byName), compared(d, r)
			if other, ok := meanings[sum]; ok && other != meaning {
				t.Fatalf("%s: %s matches %s", name, meaning, other)
			}
			if other, ok := sums[meaning]; ok && other != sum {
				t.Fatalf("%s: %q does not match an equal form", name, fields)
			}
			meanings[sum], sums[meaning], reordered[d.Sum(r)] = meaning, sum, true
		}
		if len(reordered) <= len(sums) {
			t.Errorf("%s: the stored fingerprints no longer depend on the order, so old records would conflict", name)
		}
	}
}

func TestFormOrderThatMatters(t *testing.T) {
	d := digester(t, Options{})
	for _, tc := range []struct {
		a, b  string
		equal bool
	}{
		{"card[number]=1&card[cvc]=2", "card[cvc]=2&card[number]=1", true},
		{"items[][id]=1&to=x&items[][n]=2", "to=x&items[][id]=1&items[][n]=2", true},
		{"items[][id]=1&items[][n]=2&items[][id]=3", "items[][id]=1&items[][id]=3&items[][n]=2", false}, // Rails
		{"i%5B%5D%5Ba%5D=1&i%5B%5D%5Bb%5D=2", "i%5B%5D%5Bb%5D=2&i%5B%5D%5Ba%5D=1", false},
		{"to.user=1&to_user=2", "to_user=2&to.user=1", false}, // PHP
		{"To=1&to=2", "to=2&To=1", false},                     // ASP.NET
		{`{"to":"&a&b&"}`, `{"to":"&b&a&"}`, false},           // curl -d
		{`<to>&a;&b;&c;</to>`, `<to>&b;&a;&c;</to>`, false},
		{"a", "a=", false},
	} {
		if got := compared(d, req(urlEncodedType, tc.a)) == compared(d, req(urlEncodedType, tc.b)); got != tc.equal {
			t.Errorf("%s and %s: equal is %v", tc.a, tc.b, got)
		}
	}
	raw := digester(t, Options{Body: Raw})
	if compared(raw, req(urlEncodedType, "a&b")) == compared(raw, req(urlEncodedType, "b&a")) {
		t.Error("body: raw ignores the order")
	}
	// A route that finds JSON fields whatever the media type keeps doing so.
	only := digester(t, Options{OnlyFields: []string{"/id"}})
	if compared(only, req(urlEncodedType, `{"id":1,"n":1}`)) != compared(only, req(urlEncodedType, `{"id":1,"n":2}`)) {
		t.Error("only_fields does not apply to JSON with the media type of a form")
	}
}

func TestSelectedParts(t *testing.T) {
	// request parses QUERY|HEADER|BODY.
	request := func(text string, asMultipart bool) Request {
		parts := strings.Split(text, "|")
		r := req("application/json", parts[2])
		if !strings.HasPrefix(parts[2], "{") {
			var fields []testField
			for pair := range strings.SplitSeq(parts[2], "&") {
				name, value, _ := strings.Cut(pair, "=")
				fields = append(fields, testField{name, value})
			}
			if r = urlEncoded(fields); asMultipart {
				r = multipartForm(fields)
			}
		}
		if r.RawQuery = parts[0]; parts[1] != "" {
			r.Header["X-Event"] = []string{parts[1]}
		}
		return r
	}
	for _, tc := range []struct {
		ignore, only string
		a, b         string
		equal        bool
	}{
		{"form:csrf", "", "||csrf=1&n=1&to=x", "||to=x&n=1&csrf=2", true},
		{"form:csrf", "", "||csrf=1&n=1", "||n=1", true},
		{"form:csrf", "", "||csrf=1&n=1", "||csrf=1&n=2", false},
		{"form:csrf", "", "csrf=1||n=1", "csrf=2||n=1", false},
		{"form:n", "", `||{"n":1}`, `||{"n":2}`, false},
		{"query:ts", "", "ts=1&n=1||a", "n=1&%74s=2||a", true},
		{"query:ts", "", "ts=1||a", "||a", true},
		{"query:ts", "", "ts=1&n=1||a", "ts=1&n=2||a", false},
		{"query:ts", "", "||ts=1", "||ts=2", false},
		{"body:/ts", "", `||{"ts":1}`, `||{"ts":2}`, true},
		{"", "form:n", "||n=1&x=1", "||x=2&n=1", true},
		{"", "form:n", "||n=1", "||n=2", false},
		{"", "form:n", "||n=1&n=2", "||n=1", false},
		{"", "form:n", "a||n=1", "b||n=1", false},
		{"", "form:typo", "||n=1", "||n=2", false},
		{"", "form:n", `||{"n":1}`, `||{"n":2}`, false},
		{"", "form:n body:/n", `||{"n":1,"x":1}`, `||{"n":1,"x":2}`, true},
		{"", "query:n", "n=1&x=1||a", "n=1&x=2||b", true},
		{"", "query:n", "n=1||a", "n=2||a", false},
		{"", "query:typo", "n=1||a", "n=2||a", false},
		{"", "query:typo", "n=1||a", "n=1||b", false},
		{"", "query:n form:a", "n=1||a=1", "n=1||a=2", false},
		{"", "header:x-event", "|1|a", "|1|b", true},
		{"", "header:x-event", "|1|a", "|2|a", false},
		{"", "header:x-event", "||a", "||b", false},
		{"", "path:id", "||a", "||b", true},
	} {
		d := digester(t, Options{IgnoreFields: strings.Fields(tc.ignore), OnlyFields: strings.Fields(tc.only)})
		for _, asMultipart := range []bool{false, true} {
			if got := compared(d, request(tc.a, asMultipart)) == compared(d, request(tc.b, asMultipart)); got != tc.equal {
				t.Errorf("%+v, multipart %v: equal is %v", tc, asMultipart, got)
			}
		}
	}
}

// TestStableFormFingerprints matters because records contain these results, or their beginnings.
func TestStableFormFingerprints(t *testing.T) {
	fields := []testField{{"to", "é"}, {"csrf", "1"}, {"file", "x"}}
	all, some := digester(t, Options{}), digester(t, Options{OnlyFields: []string{"form:to", "query:n", "header:X"}})
	got := []string{compared(all, urlEncoded(fields)), compared(all, multipartForm(fields)), some.Sum(urlEncoded(fields))}
	if want := []string{
		"f1:pVH-tX94hjANjq7ny-GiBnONQ4rX2BgEOnKo46TwzSU", "f1:70o7gegjaaSP1vm7VT5YQaCtBY9M3thek3U4AjJNNk4", "f1:v_lI3P_KwQ33v3kkxaUNu2TrZoTA0bjBu3FQF5gBwjQ",
	}; !slices.Equal(got, want) {
		t.Errorf("got %#v, want %#v", got, want)
	}
}

func TestPartHeadersOfRealClients(t *testing.T) {
	for head, want := range map[string]string{
		`Content-Disposition: form-data; name="key"`:                                          "key = v",
		"Content-Type: text/plain; charset=utf-8\r\nContent-Disposition: form-data; name=key": "key = v", // .NET
		`content-disposition: form-data;name="a;b filename=c"`:                                "a;b filename=c = v",
		`Content-Disposition: form-data; name="a;filename=c"`:                                 "a;filename=c = v",
		`Content-Disposition: form-data; name="key"; filename="a\"`:                           "key is a file",
		`Content-Disposition: form-data; filename="; name=x"; name="key"`:                     "key is a file",
		`Content-Disposition: form-data; name=key; filename*=utf-8''a`:                        "key is a file",
		`X-Content-Disposition: form-data; name="key"`:                                        " = v",
	} {
		r := req("multipart/form-data; boundary=\"b\"", "--b\r\n"+head+"\r\n\r\nv\r\n--b--\r\n")
		form, err := ParseForm(r.Header, r.Body)
		if err != nil || len(form) != 1 {
			t.Fatalf("%s: %d fields, error %v", head, len(form), err)
		}
		text, err := form[0].Text(10)
		got := form[0].Name + " = " + text
		if err != nil {
			got = form[0].Name + " is " + err.Error()
		}
		if got != want {
			t.Errorf("%s: got %q, want %q", head, got, want)
		}
	}
}

func TestTooManyFormFields(t *testing.T) {
	d := digester(t, Options{IgnoreFields: []string{"form:a"}})
	for _, encode := range []func([]testField) Request{urlEncoded, multipartForm} {
		fields := slices.Repeat([]testField{{"a", "1"}}, MaxFormFields)
		r := encode(fields)
		if form, err := ParseForm(r.Header, r.Body); err != nil || len(form) != MaxFormFields {
			t.Errorf("at the limit: %d fields, error %v", len(form), err)
		}
		r, other := encode(append(fields, testField{"a", "1"})), encode(append(fields, testField{"a", "2"}))
		if _, err := ParseForm(r.Header, r.Body); err != errTooManyFields || d.Sum(r) == d.Sum(other) {
			t.Errorf("above the limit: error %v, equal: %v", err, d.Sum(r) == d.Sum(other))
		}
	}
}

// FuzzParseQuery compares the parser with that of net/url.
func FuzzParseQuery(f *testing.F) {
	for _, seed := range []string{"a=1&b=%20+&a", "%zz=1&&=&a=%", "a[]=1;b", "a==&%3D=%26"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		form, err := ParseQuery([]byte(text))
		got := url.Values{}
		for _, field := range form {
			if value, err := field.Text(len(text)); err == nil && len(field.content) > 0 {
				got.Add(field.Name, value)
			}
		}
		if want, invalid := url.ParseQuery(text); err == nil && invalid == nil && !reflect.DeepEqual(got, want) {
			t.Fatalf("%q: got %q, want %q", text, got, want)
		}
	})
}

// FuzzMultipartForm verifies that the fields of net/http's encoder are found, and that other bodies do no harm.
func FuzzMultipartForm(f *testing.F) {
	f.Add("key", "a\r\n\r\nb", []byte("--b\r\nContent-Disposition: form-data; name=a\r\n\r\n1\r\n--b--"))
	f.Add("a; filename=b", "", []byte("--b\r\n\r\n\r\n--b\r\nContent-Disposition: form-data; name=\"\r\n\r\n\r\n--b--"))
	d := digester(f, Options{})
	f.Fuzz(func(t *testing.T, name, value string, body []byte) {
		r := req("multipart/form-data; boundary=b", string(body))
		form, _ := ParseForm(r.Header, r.Body)
		for _, field := range form {
			if text, err := field.Text(len(body)); err == nil && !bytes.Contains(body, []byte(text)) {
				t.Fatalf("%q has the value %q", body, text)
			}
		}
		if compared(d, r) == compared(d, req("multipart/form-data; boundary=b", string(body)+"x")) {
			t.Fatalf("%q matches a longer body", body)
		}
		if strings.ContainsAny(name, "\"\\\r\n\x00") || strings.HasPrefix(name, "file") || len(name) > maxPartHead/2 {
			return // the encoder escapes these characters
		}
		r = multipartForm([]testField{{"file", value}, {name, value}})
		form, err := ParseForm(r.Header, r.Body)
		if err != nil || len(form) != 2 || form[1].Name != name {
			t.Fatalf("%q: got %+v, error %v", r.Body, form, err)
		}
		if text, err := form[1].Text(len(value)); err != nil || text != value {
			t.Fatalf("%q: got %q, error %v", r.Body, text, err)
		}
	})
}

// FuzzParsePart verifies that a part has a name for scopes, which contains no space and identifies the part.
func FuzzParsePart(f *testing.F) {
	for _, seed := range []string{"header:x-a", "/a b/~0", "form:a[b] c", "query:%41", "path:", "body:"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		part, err := ParseField(text)
		if err != nil {
			return
		}
		kind, name, _ := strings.Cut(part.String(), ":")
		if part.Kind != InHeader {
			name, _ = url.PathUnescape(name)
		}
		if strings.Contains(part.String(), " ") || (Part{PartKind(kind), name}) != part {
			t.Fatalf("%q is %#v, written as %q", text, part, part)
		}
	})
}
