package main

import (
	"strings"
	"testing"

	"github.com/onced/onced"
)

// TestRoutesNameTheAccount verifies that people see the present name of the setting that the cluster stores as tenant.
func TestRoutesNameTheAccount(t *testing.T) {
	change := changeOf("a", "POST /pay", "tenant", "authorization")
	var text strings.Builder
	printSettings(&text, &change[0])
	describeAcceptance(&text, listOf(change), &change[1], onced.Acceptance{Route: change[1]})
	_, err := new(routesAccept).choose(listOf(change, changeOf("a", "POST /pay", "tenant", "header:A")))
	wantFields(t, text.String(), "account single\n"+`changes account ("single" to "authorization")`)
	if err == nil || !strings.Contains(err.Error(), "differ in account") {
		t.Errorf("competing changes: %v", err)
	}
}
