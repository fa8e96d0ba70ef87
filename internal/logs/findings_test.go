package logs_test

import (
	"bytes"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/logs"
)

func TestBoard(t *testing.T) {
	var log bytes.Buffer
	board, registry := logs.NewFindings(slog.New(slog.NewTextHandler(&log, nil))), prometheus.NewRegistry()
	registry.MustRegister(board)
	board.Set(admin.FindingNodeList, "")
	board.Set(admin.FindingMovedNode, "moved")
	board.Set(admin.FindingSlowDisk, "slow")
	board.Set(admin.FindingSlowDisk, "slower")
	board.Set(admin.FindingMovedNode, "")

	if got, want := board.List(), []admin.Finding{{Kind: admin.FindingSlowDisk, Text: "slower"}}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	if text := log.String(); strings.Count(text, "level=WARN") != 2 || strings.Count(text, "level=INFO") != 1 {
		t.Errorf("want two beginnings and one end in the log:\n%s", text)
	}
	families, err := registry.Gather()
	if err != nil || len(families) != 1 || len(families[0].Metric) != len(admin.FindingKinds) {
		t.Fatalf("got %v, %v", families, err)
	}
	for _, m := range families[0].Metric {
		if kind := m.Label[0].GetValue(); (m.Gauge.GetValue() == 1) != (kind == "slow_disk") {
			t.Errorf("%s is %v", kind, m.Gauge.GetValue())
		}
	}
}
