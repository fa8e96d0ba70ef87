//go:build e2e

// Package monitoring tests metrics, alerts, the dashboard, traces, and notifications.
package monitoring

import (
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
)

func TestMain(m *testing.M) { rig.Main(m) }
