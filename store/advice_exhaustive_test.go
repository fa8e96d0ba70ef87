//go:build exhaustive

package store

import (
	"testing"
)

// TestSystemErrorIsNotDamage lets the operations of Open fail in turn, and then opens the directory again. It takes
// every fifth one, with changing errors.
func TestSystemErrorIsNotDamage(t *testing.T) { testSystemErrorIsNotDamage(t, false) }
