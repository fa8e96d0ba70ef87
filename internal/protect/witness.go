package protect

import (
	"strings"

	"github.com/onced/onced/internal/stored"
)

// A fingerprint that covers only some parts of a request cannot tell a retry from another request with the same key. The
// caller then also stores the beginning of a fingerprint of all parts in the record's owner, before its tag. This
// witness decides nothing. It only shows that a replayed request was different.

const (
	witnessMark   = "+"
	witnessLength = 8 // 48 bits; with a tag, the suffix has onced.MaxOwnerSuffix bytes
)

// Witness returns the witness of a fingerprint, for the beginning of ReserveRequest.OwnerSuffix.
func Witness(fingerprint string) string {
	return witnessMark + strings.TrimPrefix(Tag(fingerprint), stored.TagMark)[:witnessLength]
}

// witnessOf returns the witness in an owner or its suffix, or "".
func witnessOf(text string) string {
	text = strings.TrimSuffix(text, stored.TagOf(text))
	if witness := text[max(0, len(text)-len(witnessMark)-witnessLength):]; len(witness) > witnessLength && strings.HasPrefix(witness, witnessMark) {
		return witness
	}
	return ""
}

// WitnessesDiffer reports whether two owners or suffixes have witnesses, but not the same one.
func WitnessesDiffer(a, b string) bool {
	return witnessOf(a) != "" && witnessOf(b) != "" && witnessOf(a) != witnessOf(b)
}
