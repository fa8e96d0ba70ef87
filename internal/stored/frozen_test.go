package stored

import (
	"crypto/sha256"
	"fmt"
	"testing"
	"unicode"
)

func TestEveryCharacter(t *testing.T) {
	const want = "93af650dfe6bb0ba6094b2479ea52c206559b2b19cf078cc374674a68599051f" // from fmt.Sprintf in Go 1.26.8
	var all []rune
	for c := range unicode.MaxRune + 1 {
		all = append(all, c)
	}
	quoted := Sprintf("%q", string(all)+"\xff")
	if got := fmt.Sprintf("%x", sha256.Sum256([]byte(quoted))); got != want {
		t.Errorf("with Unicode %s, the digest is %s, want %s", unicode.Version, got, want)
	}
}

// The format has the characters itself, because with Go 1.26, %q would already have escaped them.
func TestNewCharacters(t *testing.T) {
	if got, want := Sprintf("é \u31ef \U0001fae9"), `é \u31ef \U0001fae9`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
