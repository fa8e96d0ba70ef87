//go:build linux

package e2e

import (
	"os"
	"strings"
	"testing"
)

// countCharges returns the number of lines for each order in a ledger.
func countCharges(t *testing.T, ledger string) map[string]int {
	text, err := os.ReadFile(ledger)
	if err != nil {
		t.Fatal(err)
	}
	charges := map[string]int{}
	for order := range strings.Lines(string(text)) {
		charges[strings.TrimSpace(order)]++
	}
	return charges
}
