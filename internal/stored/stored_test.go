package stored

import (
	"crypto/sha256"
	"fmt"
	"testing"

	"github.com/onced/onced"
)

// TestSentencesNeverChange compares digests, so that a search and replace cannot change the test along with a sentence.
func TestSentencesNeverChange(t *testing.T) {
	for sentence, want := range map[string]string{
		AmbiguousInTable:   "a46b47c5",
		AmbiguousAtGateway: "95a5e0f0",
		LostStep:           "ea552d54",
		FailedPayment:      "e9ea151c",
		SlowHandler:        "e6626023",
		ReleasedInGap(7):   "7170ce2c",
		onced.NotMigrated:  "499232c7",
		onced.NotTrusted:   "6e11a549",
	} {
		if got := fmt.Sprintf("%.4x", sha256.Sum256([]byte(sentence))); got != want {
			t.Errorf("%q is not the sentence that the releases use: its digest is %s, want %s", sentence, got, want)
		}
	}
}
