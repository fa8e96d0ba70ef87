package fingerprint

import (
	"bytes"
	"encoding/json"
	"testing"
	"unicode/utf8"
)

// FuzzCanonicalJSON verifies that canonicalJSON accepts only valid JSON, and that neither white space
// nor the order of members changes the result.
func FuzzCanonicalJSON(f *testing.F) {
	for _, seed := range []string{`{"a":1,"b":[true,null,"x\u00e9"]}`, `"\ud83d\ude00"`, `-0.5e+10`, `[[],{}]`, `{"a":1,"a":2}`, `01`, "\ufeff{}", `"\ud800"`, "[1,]", `{"a"}`, " 1 "} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		canonical, ok := canonicalJSON(body, nil)
		if !ok {
			return
		}
		if !json.Valid(body) || !utf8.Valid(body) {
			t.Fatalf("canonicalJSON accepted %q", body)
		}
		var compact bytes.Buffer
		if err := json.Compact(&compact, body); err != nil {
			t.Fatal(err)
		}
		again, ok := canonicalJSON(compact.Bytes(), nil)
		if !ok || !bytes.Equal(canonical, again) {
			t.Fatalf("%q and %q differ", body, compact.Bytes())
		}
		// Decoding and encoding the value sorts its members and changes escapes, but not the meaning.
		decoder := json.NewDecoder(bytes.NewReader(body))
		decoder.UseNumber()
		var value any
		if err := decoder.Decode(&value); err != nil {
			t.Fatal(err)
		}
		encoded, err := json.Marshal(value)
		if err != nil {
			t.Fatal(err)
		}
		if again, ok = canonicalJSON(encoded, nil); !ok || !bytes.Equal(canonical, again) {
			t.Fatalf("%q and %q differ", body, encoded)
		}
	})
}

// FuzzSum verifies that the body always affects the fingerprint.
func FuzzSum(f *testing.F) {
	f.Add("application/json", "a=1&b", []byte(`{"a":1}`))
	f.Add("multipart/form-data; boundary=x", "", []byte("--x\r\n\r\na\r\n--x--"))
	f.Add("multipart/mixed; boundary=\"\"", "%zz&&=", []byte("--\r\n"))
	digesters := []*Digester{
		digester(f, Options{Headers: []string{"X"}, IgnoreFields: []string{"/a", "/0/b"}}),
		digester(f, Options{OnlyFields: []string{"/a", "/0/b"}}),
	}
	f.Fuzz(func(t *testing.T, kind, query string, body []byte) {
		r := Request{Method: "POST", Path: "/", RawQuery: query, Body: body, Raw: body, Header: map[string][]string{"Content-Type": {kind}}}
		longer := r
		longer.Body = append(append([]byte(nil), body...), 'x')
		for _, d := range digesters {
			if again := d.Sum(r); again != d.Sum(r) {
				t.Fatal("the fingerprint of a request changed")
			}
			if d.Sum(r) == d.Sum(longer) {
				t.Fatalf("%q and %q are the same", body, longer.Body)
			}
		}
	})
}
