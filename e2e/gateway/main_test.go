//go:build e2e

// Package gateway tests gateways, alone and behind load balancers.
package gateway

import (
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
)

func TestMain(m *testing.M) { rig.Main(m) }
