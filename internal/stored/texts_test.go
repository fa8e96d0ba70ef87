package stored_test

import (
	"crypto/sha256"
	"fmt"
	"testing"

	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/stored"
)

// TestSentencesNeverChange compares digests, so that a search and replace cannot change the test along with a sentence.
func TestSentencesNeverChange(t *testing.T) {
	for sentence, want := range map[string]string{
		stored.AmbiguousInTable:   "a46b47c5",
		stored.AmbiguousAtGateway: "95a5e0f0",
		stored.LostStep:           "ea552d54",
		stored.FailedPayment:      "e9ea151c",
		stored.SlowHandler:        "e6626023",
		stored.ReleasedInGap(7):   "7170ce2c",
		admin.NotMigrated:         "499232c7",
		admin.NotTrusted:          "6e11a549",
	} {
		if got := fmt.Sprintf("%.4x", sha256.Sum256([]byte(sentence))); got != want {
			t.Errorf("%q is not the sentence that the releases use: its digest is %s, want %s", sentence, got, want)
		}
	}
}
