package stored

import (
	"slices"
	"strings"
	"testing"

	"github.com/onced/onced"
)

func TestPlainKeysNeverChange(t *testing.T) {
	for value, want := range map[string]onced.Key{
		"evt_1": "evt_1", "12:30": "12:30", "1:a": "3:1:a", "sha256:a": "8:sha256:a", `"a"`: `3:"a"`,
		"a b": DerivedKey("a b"), " a": DerivedKey(" a"), "é": DerivedKey("é"),
	} {
		if got := PlainID(value); got != want {
			t.Errorf("%q: got %q, want %q", value, got, want)
		}
	}
}

// FuzzTexts verifies that DerivedTexts is the inverse of DerivedKey, and that different values have different plain keys.
func FuzzTexts(f *testing.F) {
	for _, seed := range [][2]string{{`7:"evt_1"`, "a"}, {"1:a", "a"}, {"01:a", "+1:a"}, {"-1:", "9999999999999999999:"}, {"0:", " "}, {"a \t", "a  "}} {
		f.Add(seed[0], seed[1])
	}
	f.Fuzz(func(t *testing.T, a, b string) {
		if texts, ok := DerivedTexts(onced.Key(a)); ok && DerivedKey(texts...) != onced.Key(a) {
			t.Fatalf("%q has the texts %q", a, texts)
		}
		key := DerivedKey(a, b)
		texts, ok := DerivedTexts(key)
		if ok == strings.HasPrefix(string(key), DigestPrefix) || ok && !slices.Equal(texts, []string{a, b}) {
			t.Fatalf("the key %q of %q and %q has the texts %q, %v", key, a, b, texts, ok)
		}
		if a != b && PlainID(a) == PlainID(b) || PlainID(a) == PlainID(string(DerivedKey(a))) {
			t.Fatalf("%q has the key %q of another value", a, PlainID(a))
		}
	})
}
