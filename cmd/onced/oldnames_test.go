package main

import (
	"strings"
	"testing"

	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/internal/routelist"
)

// TestRoutesNameTheAccount verifies that people see the present name of the setting that the cluster stores as tenant.
func TestRoutesNameTheAccount(t *testing.T) {
	change := changeOf("a", "POST /pay", "tenant", "authorization")
	var text strings.Builder
	printSettings(&text, &change[0])
	describeAcceptance(&text, listOf(change), &change[1], routelist.Acceptance{Route: change[1]})
	_, err := new(routesAccept).choose(listOf(change, changeOf("a", "POST /pay", "tenant", "header:A")))
	wantFields(t, text.String(), "account single\n"+`changes account ("single" to "authorization")`)
	if err == nil || !strings.Contains(err.Error(), "differ in account") {
		t.Errorf("competing changes: %v", err)
	}
}

// TestRemovedNamesAreRefused verifies that each way to use a removed name gets an error that says what to do.
func TestRemovedNamesAreRefused(t *testing.T) {
	const removeIt = "is no longer accepted; remove it"
	logStore := writeFile(t, "log_store: wal\n")
	tenant := writeFile(t, "gateway: {upstream: 'http://127.0.0.1:1', tenant: single}\n")
	// The invalid level keeps the node from starting if it ignores the name.
	serve := []string{"serve", "--data-dir", t.TempDir(), "--log-level=invalid"}
	cases := []struct {
		name     string
		args     []string
		variable string
		want     string
	}{
		{"flag", append(serve, "--log-store", "wal"), "", "--log-store or ONCED_LOG_STORE " + removeIt},
		{"variable", serve, "wal", "--log-store or ONCED_LOG_STORE " + removeIt},
		{"file", append(serve, "--config", logStore), "", ":1: log_store " + removeIt},
		{"verify a setting", []string{"verify", "--config", logStore}, "", ":1: log_store " + removeIt},
		{"verify an option", []string{"verify", "--config", tenant}, "", "rename it to account"},
		{"command", []string{"members", "add", "--nodes", "http://127.0.0.1:1", "n4", "127.0.0.1:2"}, "", "with --join"},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			restoreProcess(t)
			t.Setenv("ONCED_LOG_STORE", c.variable)
			var output strings.Builder
			code := run(&cli.App{Ctx: t.Context(), Stdout: &output, Stderr: &output}, c.args)
			if code != 2 || !strings.Contains(output.String(), c.want) {
				t.Errorf("the exit code is %d, and the output is %q; want 2 and %q", code, &output, c.want)
			}
		})
	}
}
