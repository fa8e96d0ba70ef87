package main

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/onced/onced/internal/tokens"
	"github.com/onced/onced/protect"
)

// openTerminal returns both ends of a pseudoterminal.
func openTerminal(t *testing.T) (keyboard, terminal *os.File) {
	t.Helper()
	open := func(path string) *os.File {
		f, err := os.OpenFile(path, os.O_RDWR|syscall.O_NOCTTY, 0)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { f.Close() })
		return f
	}
	keyboard = open("/dev/ptmx")
	if err := unix.IoctlSetPointerInt(int(keyboard.Fd()), unix.TIOCSPTLCK, 0); err != nil {
		t.Fatal(err)
	}
	number, err := unix.IoctlGetInt(int(keyboard.Fd()), unix.TIOCGPTN)
	if err != nil {
		t.Fatal(err)
	}
	return keyboard, open(fmt.Sprintf("/dev/pts/%d", number))
}

// operator runs commands with a token for all tenants.
type operator struct {
	node    *process
	restart func()
	token   string
	gateway string // a token that cannot settle keys
}

func newOperator(t *testing.T) *operator {
	t.Helper()
	token, line := newToken(t, "ops", tokens.RoleOperator)
	gateway, gatewayLine := newToken(t, "edge", tokens.RoleGateway)
	o := &operator{token: token, gateway: gateway}
	env, args := []string{"ONCED_CLUSTER_ADDR=" + freeAddr(t)}, []string{"--tokens-file", writeFile(t, line+gatewayLine), "--data-dir", t.TempDir()}
	o.node = startNode(t, env, args...)
	o.restart = func() {
		o.node.signal(t, syscall.SIGTERM)
		o.node.exit(t)
		o.node = startNode(t, env, args...)
	}
	return o
}

func (o *operator) env() []string {
	return []string{"ONCED_NODES=" + o.node.api, "ONCED_TOKEN=" + o.token}
}

// batch sends operations for a tenant and returns the tokens in the results.
func (o *operator) batch(t *testing.T, tenant string, operations []string) (fencing []uint64) {
	t.Helper()
	r, err := http.NewRequest("POST", o.node.api+"/v1/batch", strings.NewReader(`{"operations":[`+strings.Join(operations, ",")+`]}`))
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("Authorization", "Bearer "+o.token)
	r.Header.Set("Onced-Tenant", tenant)
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	var body struct {
		Results []struct {
			Status int
			Token  uint64
		}
	}
	if err := json.NewDecoder(response.Body).Decode(&body); err != nil || len(body.Results) != len(operations) {
		t.Fatalf("status %d, %d results, %v", response.StatusCode, len(body.Results), err)
	}
	for _, result := range body.Results {
		if result.Status >= 300 {
			t.Fatalf("an operation failed with status %d", result.Status)
		}
		fencing = append(fencing, result.Token)
	}
	return fencing
}

// leaveUnknown creates unknown records for the keys order-0, order-1, and so on.
func (o *operator) leaveUnknown(t *testing.T, tenant, scope, route string, keys int) {
	t.Helper()
	var reserves, completes []string
	for i := range keys {
		reserves = append(reserves, fmt.Sprintf(`{"op":"reserve","scope":%q,"key":"order-%d","fingerprint":"f","route":%q}`, scope, i, route))
	}
	for i, token := range o.batch(t, tenant, reserves) {
		completes = append(completes, fmt.Sprintf(`{"op":"complete","scope":%q,"key":"order-%d","token":%d,"outcome":"unknown","reason":"the service did not respond"}`, scope, i, token))
	}
	o.batch(t, tenant, completes)
}

func (o *operator) run(t *testing.T, args ...string) string {
	t.Helper()
	stdout, stderr, code := invoke(t, o.env(), args...)
	if code != exitDone {
		t.Fatalf("%v: exit code %d, %s", args, code, stderr)
	}
	return stdout
}

// TestThousandUnknownKeys finds and settles a thousand unknown keys of 100 tenants in three commands. Before the
// confirmation, someone else settles two of them, and one runs again with another unknown outcome. Both must stay as
// they are.
func TestThousandUnknownKeys(t *testing.T) {
	t.Parallel()
	o := newOperator(t)
	for tenant := range 100 {
		o.leaveUnknown(t, fmt.Sprintf("tenant-%02d", tenant), "", []string{"POST /charge", "POST /refund"}[tenant%2], 10)
	}

	o.restart() // A node counts the unknown keys when it starts, and then every few seconds.

	if status := o.run(t, "status"); !strings.Contains(status, "UNKNOWN KEYS") || strings.Count(status, "\n500 ") != 2 {
		t.Errorf("the status does not show 500 unknown keys for each of two routes:\n%s", status)
	}

	list := o.run(t, "keys", "list", "--state", "unknown", "--all-tenants", "--all")
	wantFields(t, list, "TENANT KEY ROUTE SINCE (UTC) DETAILS\ntenant-00 order-0 POST /charge\ntenant-99 order-9 POST /refund\n1,000 records")
	if strings.Count(list, "the service did not respond") != 1000 {
		t.Errorf("not every record has its reason:\n%.1000s", list)
	}

	keyboard, terminal := openTerminal(t)
	resolve := exec.Command(binary, "keys", "resolve", "--all-tenants", "--outcome", "released", "--reason", "the provider was down")
	resolve.Env, resolve.Stdin = append(plainEnv(), o.env()...), terminal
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
	wantFields(t, review, "tenant-00 order-0 POST /charge\n1,000 unknown keys of 100 tenants:\nPOST /charge 500\nPOST /refund 500")

	o.run(t, "keys", "resolve", "--tenant", "tenant-42", "order-7", "--outcome", "completed", "--status", "201", "--body", "ch_7", "--reason", "found it")
	o.run(t, "keys", "resolve", "--tenant", "tenant-43", "order-0", "--outcome", "released", "--reason", "it did not happen")
	o.leaveUnknown(t, "tenant-43", "", "POST /refund", 1)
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
	wantFields(t, o.run(t, "keys", "get", "--tenant", "tenant-42", "order-7"), "state completed\nch_7")
	wantFields(t, o.run(t, "keys", "list", "--all-tenants"), "tenant-42 order-7 POST /charge completed\ntenant-43 order-0 POST /refund unknown\n2 records")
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
	o := newOperator(t)
	o.leaveUnknown(t, "acme", "", "POST /charge", 3)
	o.leaveUnknown(t, "globex", "", "POST /refund", 2)
	o.leaveUnknown(t, "globex", protect.InternalScope, "", 1) // only shown by scope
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
		wantFields(t, o.run(t, args...), want)
	}
	stdout, _, _ := invoke(t, append(o.env(), "ONCED_TENANT=acme"), append(resolve, "--dry-run", "--all-tenants")...)
	wantFields(t, stdout, "5 unknown keys of 2 tenants:")

	list := o.run(t, append(resolve, "--dry-run", "--all-tenants", "--output", "json")...)
	if want := o.run(t, "keys", "list", "--state", "unknown", "--all-tenants", "--output", "json"); list != want {
		t.Errorf("the dry run prints\n%s\nthe list is\n%s", list, want)
	}
	lines := strings.Split(list, "\n")
	edited := slices.Delete(lines, 5, 6) // the last record
	file := writeFile(t, strings.Join(edited, "\n"))
	stdout, stderr, code := invoke(t, o.env(), append(resolve, "--from", file, "--yes", "--token", o.gateway)...)
	if code != exitFailed || !strings.Contains(stdout, "0 settled, 0 changed in the meantime, 4 failed") || strings.Count(stderr, "requires the role operator") != 4 {
		t.Errorf("without the role: exit code %d, %s%s", code, stdout, stderr)
	}
	for _, want := range []string{`{"settled":4,"changed":0,"failed":0}`, `{"settled":4,"changed":0,"failed":0}`} { // the second run changes nothing
		if got := o.run(t, append(resolve, "--from", file, "--yes", "--output", "json")...); strings.TrimSpace(got) != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	wantFields(t, o.run(t, "keys", "list", "--all-tenants"), "globex order-1\n1 record")
}
