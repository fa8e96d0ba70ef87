//go:build e2e

package keys

import (
	"fmt"
	"io"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/protect"
)

// TestThousandUnknownKeys finds and settles a thousand unknown keys of 100 tenants in three commands. Before the
// confirmation, someone else settles two of them, and one runs again with another unknown outcome. Both must stay as
// they are.
func TestThousandUnknownKeys(t *testing.T) {
	t.Parallel()
	o := rig.NewOperator(t)
	for tenant := range 100 {
		o.LeaveUnknown(t, fmt.Sprintf("tenant-%02d", tenant), "", []string{"POST /charge", "POST /refund"}[tenant%2], 10)
	}

	o.Restart() // A node counts the unknown keys when it starts, and then every few seconds.

	if status := o.Run(t, "status"); !strings.Contains(status, "UNKNOWN KEYS") || strings.Count(status, "\n500 ") != 2 {
		t.Errorf("the status does not show 500 unknown keys for each of two routes:\n%s", status)
	}

	list := o.Run(t, "keys", "list", "--state", "unknown", "--all-tenants", "--all")
	rig.WantFields(t, list, "TENANT KEY ROUTE SINCE (UTC) DETAILS\ntenant-00 order-0 POST /charge\ntenant-99 order-9 POST /refund\n1,000 records")
	if strings.Count(list, "the service did not respond") != 1000 {
		t.Errorf("not every record has its reason:\n%.1000s", list)
	}

	keyboard, terminal := rig.OpenTerminal(t)
	resolve := exec.Command(rig.Binary, "keys", "resolve", "--all-tenants", "--outcome", "released", "--reason", "the provider was down")
	resolve.Env, resolve.Stdin = append(rig.PlainEnv(), o.Env()...), terminal
	var stderr strings.Builder
	resolve.Stderr = &stderr
	stdout, err := resolve.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := resolve.Start(); err != nil {
		t.Fatal(err)
	}
	defer resolve.Process.Kill()
	review := readUntil(t, stdout, "as released: ")
	rig.WantFields(t, review, "tenant-00 order-0 POST /charge\n1,000 unknown keys of 100 tenants:\nPOST /charge 500\nPOST /refund 500")

	o.Run(t, "keys", "resolve", "--tenant", "tenant-42", "order-7", "--outcome", "completed", "--status", "201", "--body", "ch_7", "--reason", "found it")
	o.Run(t, "keys", "resolve", "--tenant", "tenant-43", "order-0", "--outcome", "released", "--reason", "it did not happen")
	o.LeaveUnknown(t, "tenant-43", "", "POST /refund", 1)
	if _, err := keyboard.WriteString("1000\n"); err != nil {
		t.Fatal(err)
	}
	result, err := io.ReadAll(stdout)
	if err != nil {
		t.Fatal(err)
	}
	if err := resolve.Wait(); err != nil || !strings.Contains(string(result), "998 settled, 2 changed in the meantime, 0 failed") {
		t.Errorf("%v\n%s%s", err, result, &stderr)
	}
	for _, skipped := range []string{"order-7 of tenant-42, because it has changed: already_completed", "order-0 of tenant-43, because it has changed: stale_token"} {
		if !strings.Contains(stderr.String(), "skipped "+skipped) {
			t.Errorf("%q is missing in\n%s", skipped, &stderr)
		}
	}
	rig.WantFields(t, o.Run(t, "keys", "get", "--tenant", "tenant-42", "order-7"), "state completed\nch_7")
	rig.WantFields(t, o.Run(t, "keys", "list", "--all-tenants"), "tenant-42 order-7 POST /charge succeeded\ntenant-43 order-0 POST /refund unknown\n2 records")
}

// readUntil reads up to and including text.
func readUntil(t *testing.T, r io.Reader, text string) string {
	t.Helper()
	var read []byte
	for buffer := make([]byte, 4096); !strings.HasSuffix(string(read), text); {
		n, err := r.Read(buffer)
		read = append(read, buffer[:n]...)
		if err != nil {
			t.Fatalf("%q is missing: %v\n%s", text, err, read)
		}
	}
	return string(read)
}

// TestSelectUnknownKeys selects keys with each flag, and settles those in an edited list.
func TestSelectUnknownKeys(t *testing.T) {
	t.Parallel()
	o := rig.NewOperator(t)
	o.LeaveUnknown(t, "acme", "", "POST /charge", 3)
	o.LeaveUnknown(t, "globex", "", "POST /refund", 2)
	o.LeaveUnknown(t, "globex", protect.InternalScope, "", 1) // only shown by scope
	resolve := []string{"keys", "resolve", "--outcome", "released", "--reason", "r"}
	for flags, want := range map[string]string{
		"--all-tenants": "5 unknown keys of 2 tenants:",
		"--tenant=acme": "3 unknown keys of 1 tenant:",
		"":              "No unknown keys match.",
		"--all-tenants --route=POST\u00a0/refund": "2 unknown keys of 1 tenant:",
		"--all-tenants --prefix=order-1":          "2 unknown keys of 2 tenants:",
		"--all-tenants --scope=other":             "No unknown keys match.",
		"--all-tenants --scope=onced:gateway":     "1 unknown key of 1 tenant:",
		"--all-tenants --older-than=10m":          "No unknown keys match.",
	} {
		args := append(resolve, "--dry-run")
		for _, flag := range strings.Split(flags, " ") {
			if flag != "" {
				args = append(args, strings.ReplaceAll(flag, "\u00a0", " "))
			}
		}
		rig.WantFields(t, o.Run(t, args...), want)
	}
	stdout, _, _ := rig.Invoke(t, append(o.Env(), "ONCED_TENANT=acme"), append(resolve, "--dry-run", "--all-tenants")...)
	rig.WantFields(t, stdout, "5 unknown keys of 2 tenants:")

	list := o.Run(t, append(resolve, "--dry-run", "--all-tenants", "--output", "json")...)
	if want := o.Run(t, "keys", "list", "--state", "unknown", "--all-tenants", "--output", "json"); list != want {
		t.Errorf("the dry run prints\n%s\nthe list is\n%s", list, want)
	}
	lines := strings.Split(list, "\n")
	edited := slices.Delete(lines, 5, 6) // the last record
	file := rig.WriteFile(t, strings.Join(edited, "\n"))
	stdout, stderr, code := rig.Invoke(t, o.Env(), append(resolve, "--from", file, "--yes", "--token", o.Gateway)...)
	if code != rig.ExitFailed || !strings.Contains(stdout, "0 settled, 0 changed in the meantime, 4 failed") || strings.Count(stderr, "requires the role operator") != 4 {
		t.Errorf("without the role: exit code %d, %s%s", code, stdout, stderr)
	}
	for _, want := range []string{`{"settled":4,"changed":0,"failed":0}`, `{"settled":4,"changed":0,"failed":0}`} { // the second run changes nothing
		if got := o.Run(t, append(resolve, "--from", file, "--yes", "--output", "json")...); strings.TrimSpace(got) != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	rig.WantFields(t, o.Run(t, "keys", "list", "--all-tenants"), "globex order-1\n1 record")
}
