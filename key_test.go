package onced_test

import (
	"math"
	"regexp"
	"strings"
	"testing"

	"github.com/onced/onced"
)

func TestParseKey(t *testing.T) {
	for _, tc := range []struct {
		lines []string
		want  onced.Key
		code  onced.Code // "" = no error
	}{
		{[]string{`abc`}, `abc`, ""},
		{[]string{`"abc"`}, `abc`, ""},
		{[]string{" \tabc\t "}, `abc`, ""},
		{[]string{`Abc`}, `Abc`, ""},
		{[]string{`a"b`}, `a"b`, ""},
		{[]string{`"a\"b"`}, `a"b`, ""},
		{[]string{`a\b`}, `a\b`, ""},
		{[]string{`"a\\b"`}, `a\b`, ""},
		{[]string{`"a, b"`}, `a, b`, ""},
		{[]string{`" a"`}, "", onced.CodeKeyInvalid},
		{[]string{`"a "`}, "", onced.CodeKeyInvalid},
		{[]string{`~`}, `~`, ""},
		{[]string{strings.Repeat("k", 191)}, onced.Key(strings.Repeat("k", 191)), ""},
		{[]string{`"` + strings.Repeat(`\"`, 191) + `"`}, onced.Key(strings.Repeat(`"`, 191)), ""},
		{nil, "", onced.CodeKeyRequired},
		{[]string{`abc`, `abc`}, "", onced.CodeKeyInvalid},
		{[]string{`abc`, ``}, "", onced.CodeKeyInvalid},
		{[]string{`a,b`}, "", onced.CodeKeyInvalid},
		{[]string{`"a", "b"`}, "", onced.CodeKeyInvalid},
		{[]string{`"a","a"`}, "", onced.CodeKeyInvalid},
		{[]string{``}, "", onced.CodeKeyInvalid},
		{[]string{`""`}, "", onced.CodeKeyInvalid},
		{[]string{`"`}, "", onced.CodeKeyInvalid},
		{[]string{`"abc`}, "", onced.CodeKeyInvalid},
		{[]string{`"abc\"`}, "", onced.CodeKeyInvalid},
		{[]string{`"abc\`}, "", onced.CodeKeyInvalid},
		{[]string{`"a\bc"`}, "", onced.CodeKeyInvalid},
		{[]string{`"abc"x`}, "", onced.CodeKeyInvalid},
		{[]string{`"abc";p=1`}, "", onced.CodeKeyInvalid},
		{[]string{`a b`}, "", onced.CodeKeyInvalid},
		{[]string{"a\x7f"}, "", onced.CodeKeyInvalid},
		{[]string{"\"a\x1f\""}, "", onced.CodeKeyInvalid},
		{[]string{"ké"}, "", onced.CodeKeyInvalid},
		{[]string{strings.Repeat("k", 192)}, "", onced.CodeKeyInvalid},
		{[]string{`"` + strings.Repeat("k", 192) + `"`}, "", onced.CodeKeyInvalid},
	} {
		got, err := onced.ParseKey(tc.lines, onced.MaxHeaderKeyBytes)
		if got != tc.want || onced.CodeOf(err) != tc.code {
			t.Errorf("%.40q: got %.40q, %v; want %.40q, %q", tc.lines, got, err, tc.want, tc.code)
		}
	}
}

// TestDigest fails if the digest differs from the documented command:
// printf 'acme\0POST /charge\0order-42' | sha256sum | cut -c1-16
func TestDigest(t *testing.T) {
	id := onced.ID{Tenant: "acme", Scope: "POST /charge", Key: "order-42"}
	if got, want := id.Digest(), "1b9b071b205ac1ec"; got != want {
		t.Errorf("got digest %s, want %s", got, want)
	}
	others := []onced.ID{{Tenant: "acme", Key: "order-42"}, {Tenant: "globex", Scope: "POST /charge", Key: "order-42"},
		{Tenant: "acme", Scope: "POST /charge", Key: "order-43"}, {Tenant: "acmePOST /charge", Key: "order-42"}}
	for _, other := range others {
		if other.Digest() == id.Digest() {
			t.Errorf("%v and %v have the same digest", other, id)
		}
	}
}

func TestCheckTenant(t *testing.T) {
	valid := regexp.MustCompile(`^[A-Za-z0-9._:@-]{1,128}$`)
	names := []string{"", "é", strings.Repeat("a", 128), strings.Repeat("a", 129)}
	for c := range 256 {
		names = append(names, string([]byte{'a', byte(c)}))
	}
	for _, name := range names {
		if err := onced.CheckTenant(name); (err == nil) != valid.MatchString(name) {
			t.Errorf("%q: got the error %v", name, err)
		}
	}
}

func TestInstantText(t *testing.T) {
	for _, i := range []onced.Instant{0, 7, 80, 999, -1, 1_700_000_000_123, 253_402_300_800_000, math.MaxInt64, math.MinInt64} {
		got, _ := i.AppendText([]byte("at "))
		if want := "at " + i.Time().Format("2006-01-02T15:04:05.000Z"); string(got) != want {
			t.Errorf("%d: got %q, want %q", i, got, want)
		}
	}
}
