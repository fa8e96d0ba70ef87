//go:build long

package store

import (
	"testing"
)

// TestSystemErrorIsNotDamageLong lets each operation fail with each error.
func TestSystemErrorIsNotDamageLong(t *testing.T) { testSystemErrorIsNotDamage(t, true) }
