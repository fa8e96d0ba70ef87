package fingerprint

import (
	"bytes"
	"encoding/json"
	"math/big"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

func TestJSONByValue(t *testing.T) {
	const j = "application/json"
	d := digester(t, Options{JSONByValue: true})
	huge := strings.Repeat("9", 40)
	for _, tc := range []struct {
		a, b string
		same bool
	}{
		{`{"a":1,"b":[100]}`, `{"b": [1e2], "a": 1.0}`, true},
		{`0`, `-0.00e7`, true},
		{`0`, `0e` + huge, true},
		{`-0.05`, `-5E-02`, true},
		{`1.5e+3`, `1500`, true},
		{`1e999999999`, `10.0e999999998`, true},
		{`1e999999999`, `1e999999998`, false},
		{`1e` + huge, `1e` + huge, true},
		{`1e` + huge, `1e9` + huge, false},
		{`1e-` + huge, `1e` + huge, false},
		{`9007199254740992`, `9007199254740993`, false},
		{`0.1`, `0.10000000000000000001`, false},
		{`[1,0]`, `[10]`, false},
		{`1`, `-1`, false},
		{`1`, `"1"`, false},
		{`"1.0"`, `"1"`, false},
		{`{"1.0":"\"1.0"}`, `{"1":"\"1.0"}`, false},
		{`"\\",1.0`, `"\\",1`, false}, // invalid
		{`{"a":null}`, `{}`, false},
		{`01`, `1`, false},
	} {
		if a, b := d.Sum(req(j, tc.a)), d.Sum(req(j, tc.b)); (a == b) != tc.same {
			t.Errorf("%s and %s: want equal: %v", tc.a, tc.b, tc.same)
		}
	}
	if d.Sum(req(j, `{"a":1}`)) != d.Sum(req(j+"; charset=utf-8", `{"a":1}`)) {
		t.Error("the media type matters")
	}
	if d.Sum(req("text/plain", `1.0`)) == d.Sum(req("text/plain", `1`)) {
		t.Error("text is compared like JSON")
	}
}

// TestNormalizeNumbers compares the numbers before and after as fractions.
func TestNormalizeNumbers(t *testing.T) {
	number := rapid.StringMatching(`-?(0|[12][01]{0,3})(\.[01]{1,3})?([eE][+-]?0?[0-3])?`) // equal numbers are frequent
	rapid.Check(t, func(t *rapid.T) {
		a, b := number.Draw(t, "a"), number.Draw(t, "b")
		x, _ := new(big.Rat).SetString(a)
		y, _ := new(big.Rat).SetString(b)
		text := normalizeNumbers([]byte("[" + a + ",true," + b + "]"))
		var values []json.RawMessage
		if err := json.Unmarshal(text, &values); err != nil {
			t.Fatalf("%s and %s: got %s: %v", a, b, text, err)
		}
		if got, _ := new(big.Rat).SetString(string(values[0])); got == nil || got.Cmp(x) != 0 {
			t.Fatalf("%s became %s", a, values[0])
		}
		if bytes.Equal(values[0], values[2]) != (x.Cmp(y) == 0) {
			t.Fatalf("%s and %s became %s and %s", a, b, values[0], values[2])
		}
	})
}
