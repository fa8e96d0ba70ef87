//go:build e2e

package transfer

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/tokens"
)

// TestImportLimits verifies the roles, and that each line that a limit refuses is reported without affecting the others.
func TestImportLimits(t *testing.T) {
	t.Parallel()
	operator, operatorLine := rig.NewToken(t, "ops", tokens.RoleOperator)
	backup, backupLine := rig.NewToken(t, "ops", tokens.RoleBackup)
	others, othersLine := rig.NewToken(t, "acme", tokens.RoleClient|tokens.RoleGateway|tokens.RoleAdmin)
	n := rig.StartNode(t, nil, "--tokens-file", rig.WriteFile(t, operatorLine+backupLine+othersLine), "--tenant-max-keys", "2", "--max-response-bytes", "4")
	want := func(token string, args []string, wantCode int, texts ...string) {
		t.Helper()
		stdout, stderr, code := rig.Invoke(t, nil, append(args, "--nodes", n.API, "--token", token, "--tenant", "acme")...)
		for _, text := range texts {
			if code != wantCode || !strings.Contains(stdout+stderr, text) {
				t.Errorf("got exit code %d, want %d and %q:\n%s%s", code, wantCode, text, stdout, stderr)
			}
		}
	}
	importFile := []string{"import", "jsonl", "--state-file", filepath.Join(t.TempDir(), "state"), rig.WriteFile(t, `{"key":"a","response":{"status":201}}
		{"key":"a","response":{"status":402}}
		{"key":"b","response":{"status":201,"body":"too long"}}
		{"key":"c"}

		{"key":"d","state":"unknown"}
		{"key":"e","state":"unknown"}
		{"key":"f","state":"unknown","tenant":"globex"}
		{"key":"g","sta`)}
	want(others, importFile, rig.ExitRefused, "requires the role operator")
	want(backup, importFile, rig.ExitRefused, "requires the role operator")
	want(operator, importFile, rig.ExitFailed, "8 read: 3 added", "5 failed", "line 2: onced already has another", "line 3: a response or value has 8 bytes",
		`line 4: a completed record requires a "response"`, "line 7: the tenant has reached its quota", "line 9: ")
	export := []string{"export", filepath.Join(t.TempDir(), "export")}
	want(others, export, rig.ExitFailed, "requires the role operator or backup")
	want(backup, export, rig.ExitDone, "the tenant acme, 2 in total")
	want(backup, export, rig.ExitRefused, "already exists")
	want(backup, []string{"export", "-"}, rig.ExitDone, `"key":"d"`)
	n.WaitLine(t, "verb=import")
	n.WaitLine(t, "verb=export")
}

// TestImportPrintsStoredBytesSafely looks for what a terminal would interpret in samples, failures, and an export.
func TestImportPrintsStoredBytesSafely(t *testing.T) {
	t.Parallel()
	const hidden = "\u009b2J\u202e\U000e0041"
	file := rig.WriteFile(t, `{"key":"a","fingerprint":"v1","response":{"status":201,"body":"`+hidden+`"}}
		{"key":"\u001b[2J`+hidden+`","scope":"0","value_base64":"G1sySv8="}
		{"key":"b","scope":"0","value":"`+hidden+`"}
		{"`+hidden+`":1}
		{"`+hidden+`":{"`+"\xff"+`"`)
	n := rig.StartNode(t, nil)
	importFile := []string{"import", "jsonl", file, "--tenant", "acme", "--nodes", n.API}
	for _, c := range []struct {
		args []string
		want string
	}{
		{append(importFile[:7:7], "--dry-run"), `body "\u009b2J\u202e\U000e0041"`},
		{append(importFile[:7:7], "--dry-run", "--output", "json"), `"body":"\u009b2J\u202e\udb40\udc41"`},
		{importFile, "warning: line 1: the fingerprint is not one that onced computes"},
		{[]string{"export", "-", "--nodes", n.API}, `"body":"\u009b2J\u202e\udb40\udc41"`},
	} {
		stdout, stderr, _ := rig.Invoke(t, nil, c.args...)
		text := stdout + stderr
		if !strings.Contains(text, c.want) || strings.ContainsFunc(text, func(c rune) bool { return c > '~' || c < ' ' && c != '\n' }) {
			t.Errorf("%s: got %q, want only ASCII, and %s", c.args, text, c.want)
		}
	}
}
