//go:build e2e

// Package security tests tokens, TLS, encryption, erasure, and the rotation of secrets.
package security

import (
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
)

func TestMain(m *testing.M) { rig.Main(m) }
