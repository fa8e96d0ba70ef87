//go:build e2e && long && linux

package transfer

import (
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
)

// TestImportRedisLong imports a million keys.
func TestImportRedisLong(t *testing.T) { testImportRedis(t, rig.Long) }

// TestImportPostgresLong imports 100,000 rows.
func TestImportPostgresLong(t *testing.T) { testImportPostgres(t, rig.Long) }

func TestImportSourceLimitsLong(t *testing.T) { testImportSourceLimits(t, rig.Long) }

func TestImportUnusualExportLong(t *testing.T) { testImportUnusualExport(t, rig.Long) }
