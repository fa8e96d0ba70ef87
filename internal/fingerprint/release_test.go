package fingerprint

import (
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
)

// TestRandomJSONHasReleasedFingerprints compares the fingerprints of random bodies with those of release 1.3.0.
// Do not change the digests or the generator: records with these fingerprints exist.
func TestRandomJSONHasReleasedFingerprints(t *testing.T) {
	fields := []string{"/a", "/b/0", "/1", "/0/a", "/😀"}
	for _, tc := range []struct {
		name    string
		options Options
		want    string
	}{
		{"default", Options{}, "5e3668e217291b96c66d46404dc8f9e8"},
		{"by value", Options{JSONByValue: true}, "406ec56d0abb2dce6142b1f464704de8"},
		{"ignore_fields", Options{IgnoreFields: fields}, "e106f7fe65df3b5d7b76465c660d24d3"},
		{"only_fields", Options{OnlyFields: fields}, "5f3ad19831f1153eed74766df7a9d251"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			d, all := digester(t, tc.options), sha256.New()
			g := jsonGenerator{rand.NewPCG(1, 1)}
			for range 5000 {
				fmt.Fprintln(all, d.Sum(req("application/json", g.body())))
			}
			if got := fmt.Sprintf("%.16x", all.Sum(nil)); got != tc.want {
				t.Errorf("the digest of all fingerprints is %s, want %s", got, tc.want)
			}
		})
	}
}

var (
	jsonStrings = []string{
		"", "a", "a", `\u0061`, "b", "ab", "A", "0", "1", "9", "10", "__proto__", "é", `\u00E9`, "\x7f", "\u2028",
		"\ud7ff", "\ue000", "\ufeff", `\uffff`, "😀", `\ud83d\ude00`, `\u0000`, `\n`, `\"`, `\\`, `\/`, "/",
		strings.Repeat("x", 127), strings.Repeat("é", 64),
	}
	rareStrings  = []string{`\ud83d`, `\ude00`, "\xff", "\xed\xa0\x80", `\x`, `\u12`, "\t", strings.Repeat("y", 1<<14)}
	jsonLiterals = []string{
		"0", "-0", "-0.0", "7", "10.0", "19.99", "1e2", "1E+2", "1e-7", "1e999999999999999999999", "9007199254740993",
		strings.Repeat("9", 130), "true", "false", "null",
	}
	invalidLiterals = []string{"01", "1.", ".5", "+1", "-", "1e", "NaN", "tru", "True", ""}
	jsonFlaws       = strings.Split("|{|}|[|]|,|:|\"|\\|0|e| |\x00|\f|\ufeff|\xff|\xc0\x80|\xf4\x90\x80\x80", "|")
	jsonSpaces      = []string{"", "", "", " ", "\r\n\t"}
)

// jsonGenerator makes texts that are mostly valid JSON, because one flaw hides all other differences.
type jsonGenerator struct{ source *rand.PCG }

func (g jsonGenerator) below(n int) int { return int(g.source.Uint64() % uint64(n)) }

func (g jsonGenerator) pick(choices []string) string { return choices[g.below(len(choices))] }

func (g jsonGenerator) mostly(usual, rare []string) string {
	if g.below(60) == 0 {
		return g.pick(rare)
	}
	return g.pick(usual)
}

func (g jsonGenerator) quoted() string { return `"` + g.mostly(jsonStrings, rareStrings) + `"` }

func (g jsonGenerator) value(depth int) string {
	kind := g.below(4)
	if depth == 0 {
		kind %= 2
	}
	switch kind {
	case 0:
		return g.quoted()
	case 1:
		return g.mostly(jsonLiterals, invalidLiterals)
	}
	parts := make([]string, g.below(6))
	for i := range parts {
		parts[i] = g.pick(jsonSpaces) + g.value(depth-1) + g.pick(jsonSpaces)
		if kind == 3 {
			parts[i] = g.quoted() + g.pick(jsonSpaces) + ":" + parts[i]
		}
	}
	if kind == 3 {
		return "{" + strings.Join(parts, ",") + "}"
	}
	return "[" + strings.Join(parts, ",") + "]"
}

func (g jsonGenerator) body() string {
	text, size := g.value(3), 126+g.below(5)
	switch g.below(20) {
	case 0:
		return strings.Repeat("[", size) + text + strings.Repeat("]", size)
	case 1:
		return strings.Repeat(`{"a":`, size) + text + strings.Repeat("}", size)
	case 2:
		return "[" + strings.Repeat("0,", size) + text + "]"
	case 3:
		return "\ufeff" + text
	case 4, 5, 6, 7:
		at := g.below(len(text) + 1)
		return text[:at] + g.pick(jsonFlaws) + text[min(at+g.below(2), len(text)):]
	}
	return text
}
