//go:build linux

package cluster

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/findings"
)

// TestFalseAlarms verifies that findings are noticed in both formats of the log, even if they have ended.
func TestFalseAlarms(t *testing.T) {
	c := &Cluster{}
	for seat, kind := range []onced.FindingKind{onced.FindingLostEntries, onced.FindingMovedNode, onced.FindingSlowDisk} {
		n := endedNode()
		n.Log, c.seats[seat] = filepath.Join(t.TempDir(), "log"), n
		file, err := os.Create(n.Log)
		if err != nil {
			t.Fatal(err)
		}
		defer file.Close()
		var handler slog.Handler = slog.NewTextHandler(file, nil)
		if seat == 1 {
			handler = slog.NewJSONHandler(file, nil)
		}
		board := findings.New(slog.New(handler))
		board.Set(kind, "the cause")
		board.Set(kind, "")
	}
	alarms := c.FalseAlarms()
	if len(alarms) != 2 || !strings.Contains(alarms[0], "reported lost_entries") || !strings.Contains(alarms[1], "the cause") {
		t.Errorf("%q", alarms)
	}
}
