package client

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"math"
	"math/big"
	"math/rand/v2"
	"strings"
	"testing"
	"time"
)

// TestRandomValuesHaveReleasedEncodings compares the fingerprints of requests and the stored results with those of
// release 1.3.0. Do not change the digests or the generator: records with these encodings exist.
//
// The digests are those of 1.3.0 built with Go 1.27. Go 1.26 escapes the U+FFFD that replaces invalid UTF-8.
func TestRandomValuesHaveReleasedEncodings(t *testing.T) {
	g := valueGenerator{rand.NewPCG(1, 1)}
	requests, results := sha256.New(), sha256.New()
	for i := range 5000 {
		value := g.value(3)
		if i%20 == 0 {
			for range 126 + g.below(5) {
				value = []any{value}
			}
		}
		sum, err := fingerprintOf(value)
		fmt.Fprintln(requests, sum, err != nil)
		response, _ := responseOf(value)
		fmt.Fprintf(results, "%v %q %v\n", response.Headers, response.Body, response.BodyOmitted)
	}
	if got, want := fmt.Sprintf("%.16x", requests.Sum(nil)), "ad6055ab3f1612efa28eab6691c3bcbb"; got != want {
		t.Errorf("the digest of all fingerprints is %s, want %s", got, want)
	}
	if got, want := fmt.Sprintf("%.16x", results.Sum(nil)), "e32ca633ac44487fc77a4bfd16cfc3cc"; got != want {
		t.Errorf("the digest of all results is %s, want %s", got, want)
	}
}

var (
	randomStrings = []string{
		"", "a", "b", "A", "0", "9", "10", "__proto__", "é", "\x7f", "\u2028", "\ue000", "\ufeff", "😀", "\x00", "\b",
		"\n", `"`, `\`, "<&>", strings.Repeat("é", 64), "\xff", "\xed\xa0\x80",
	}
	randomScalars = []any{
		nil, true, false, 0, math.Copysign(0, -1), 10.0, 19.99, float32(0.1), 1e-7, 1e21, uint64(math.MaxUint64),
		math.NaN(), new(big.Int).Lsh(big.NewInt(1), 70), json.Number("1e999999999999999999999"), []byte{255},
		time.Unix(0, 1).UTC(), map[int]int{9: 1, 10: 2}, json.RawMessage(` {"a":1, "a":2}`),
		json.RawMessage(`"\ud83d"`), json.RawMessage("\ufeff1"), json.RawMessage(`[1,]`),
	}
)

type valueGenerator struct{ source *rand.PCG }

func (g valueGenerator) below(n int) int { return int(g.source.Uint64() % uint64(n)) }

func (g valueGenerator) text() string { return randomStrings[g.below(len(randomStrings))] }

func (g valueGenerator) value(depth int) any {
	kind := g.below(5)
	if depth == 0 {
		kind %= 2
	}
	switch kind {
	case 0:
		return g.text()
	case 1:
		return randomScalars[g.below(len(randomScalars))]
	case 2:
		items := make([]any, g.below(4))
		for i := range items {
			items[i] = g.value(depth - 1)
		}
		return items
	case 3:
		return struct {
			Z       any
			A       string `json:"a,omitempty"`
			Ignored string `json:"-"`
		}{g.value(depth - 1), g.text(), g.text()}
	}
	members := map[string]any{}
	for range g.below(5) {
		name := g.text()
		members[name] = g.value(depth - 1)
	}
	return members
}
