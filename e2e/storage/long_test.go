//go:build e2e && long && linux

package storage

import (
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
)

func TestCrashesLong(t *testing.T) { testCrashes(t, rig.Long) }

func TestKilledDuringSnapshotLong(t *testing.T) { testKilledDuringSnapshot(t, rig.Long) }
