//go:build !linux

package postgres

import (
	"testing"

	"github.com/onced/onced/lab/testenv"
)

// Start skips the test, because the tests start PostgreSQL only on Linux.
func Start(t testing.TB, _ func(dir string) []string) string {
	t.Helper()
	testenv.Missing(t, "Linux with initdb", "postgresql")
	return ""
}
