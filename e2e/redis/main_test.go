//go:build e2e

// Package redis tests the Redis port with real clients and applications.
package redis

import (
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
)

func TestMain(m *testing.M) { rig.Main(m) }
