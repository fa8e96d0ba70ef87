//go:build e2e

// Package backup tests backups, and their storage in S3.
package backup

import (
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
)

func TestMain(m *testing.M) { rig.Main(m) }
