//go:build e2e

package manual

import (
	"cmp"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/lab/testenv"
)

// startExpressExample starts the example's service with changes. It returns its address, and a function that counts its
// charges.
func startExpressExample(t *testing.T, changes []string) (addr string, charges func() int) {
	t.Helper()
	testenv.Processes(t)
	dir, addr := t.TempDir(), rig.FreeAddr(t)
	ledger := rig.WriteFile(t, "")
	source := "import { appendFileSync } from 'node:fs'\n" + rig.EditExample(t, rig.ReadFile(t, "test/charges/server.js"),
		append([]string{"  const charge = { id:", "  appendFileSync(process.env.LEDGER, '.')\n  const charge = { id:"}, changes...)...)
	if err := os.WriteFile(filepath.Join(dir, "server.mjs"), []byte(source), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(testenv.NodeModules(t, "express"), filepath.Join(dir, "node_modules")); err != nil {
		t.Fatal(err)
	}
	_, port, _ := strings.Cut(addr, ":")
	node := exec.Command("node", filepath.Join(dir, "server.mjs"))
	node.Env = append(rig.PlainEnv(), "PORT="+port, "LEDGER="+ledger)
	startInBackground(t, node)
	waitResponse(t, "http://"+addr+"/")
	return addr, func() int { return len(rig.ReadFile(t, ledger)) }
}

// TestVerifyExpressExample plants mistakes in an Express service with a probe. Each must be reported by its check and no other.
func TestVerifyExpressExample(t *testing.T) {
	t.Parallel()
	const (
		lastOption = "      lookup_by_account: true"
		record     = "charges.set(operation(req, req.get('Idempotency-Key')), charge)"
		find       = "charges.get(operation(req, req.params.key))"
		absent     = "res.set('Onced-Outcome', 'not-executed').status(404)"
	)
	option := func(line string) []string { return []string{lastOption, "      " + line + "\n" + lastOption} }
	noWait := option("lookup_after: 0s")
	for _, c := range []struct {
		name      string
		server    []string // changes of server.js
		file      []string // changes of onced.yaml
		running   []string // further changes in the file that the gateway has loaded
		direct    bool     // the sample goes to the service, by another name
		elsewhere bool     // only --upstream has the address of the service
		args      []string
		check     string
		level     string // "" means error
		text      string // in its summary or fix
		charges   int
	}{
		{name: "correct", level: "ok", charges: 3},
		{name: "correct at another address", level: "ok", elsewhere: true, charges: 3},
		{name: "mistyped path", file: []string{"POST /charge", "POST /charges"}, check: "route", text: "match: POST /charge,"},
		{name: "route not reloaded", running: []string{"POST /charge", "POST /refund"}, check: "route", text: "SIGHUP", charges: 1},
		{name: "lookup not reloaded", running: []string{"/charges/{key}", "/chrages/{key}"}, check: "same lookup", text: "SIGHUP", charges: 3},
		{name: "gateway bypassed", direct: true, check: "route", text: "did not come through a gateway", charges: 1},
		{name: "not-executed on every response", server: []string{"res.status(201)", "res.set('Onced-Outcome', 'not-executed').status(201)"},
			check: "duplicate", text: "reached the service again", charges: 4},
		{name: "amount ignored", file: option("fingerprint: {ignore_fields: [/amount]}"), check: "changed body", text: "/amount", charges: 3},
		{name: "fingerprint not reloaded", running: option("fingerprint: {ignore_fields: [/email]}"), check: "changed body", text: "/email", charges: 3},
		{name: "one tenant", file: []string{"header:X-Account", "single"}, check: "accounts", text: "set account", charges: 2},
		{name: "lookup ignores accounts", server: []string{"[req.get('X-Account'), key]", "[key]"},
			check: "lookup account", text: "remove lookup_by_account", charges: 3},
		{name: "second account overwrites the first", server: []string{
			"[req.get('X-Account'), key]", "[key]", record, record + "\n  owners.set(charge, req.get('X-Account'))",
			"if (charge)", "if (owners.get(charge) === req.get('X-Account'))", "const charges =", "const owners = new Map()\nconst charges =",
		}, check: "lookup account", text: "no longer finds", charges: 3},
		{name: "catch-all page", file: []string{"/charges/{key}", "/chrages/{key}"}, server: []string{"const port", "app.use((req, res) => res.send('<h1>Shop</h1>'))\nconst port"},
			check: "lookup before", text: "path in lookup", charges: 2},
		{name: "plain 404", server: []string{absent, "res.status(404)"}, check: "lookup before", text: "Onced-Outcome: not-executed", charges: 2},
		{name: "lookup finds every key", server: []string{absent, "res"}, check: "lookup before", text: "never used", charges: 2},
		{name: "lookup ignores the key", server: []string{find, "[...charges.values()].at(-1)"}, check: "lookup after", charges: 2},
		{name: "charge stored under its ID", server: []string{"req.get('Idempotency-Key')", "charge.id"}, file: noWait, args: []string{"--watch", "0s"},
			check: "lookup after", text: "would run it again", charges: 2},
		// The third charge is the one that is cut. It commits after the lookups have passed the 100 ms for clock errors.
		{name: "lookup_after too short", file: noWait, args: []string{"--watch", "1m"}, server: []string{
			record, "if (charges.size < 2) " + record + "\n  else { let n = 0; commit = () => ++n === 4 && " + record + " }",
			"  const charge = " + find, "  commit()\n  const charge = " + find, "const charges =", "let commit = () => {}\nconst charges =",
		}, check: "cut connection", text: "raise lookup_after", charges: 3},
		{name: "charge not recorded after a disconnect", file: noWait, args: []string{"--watch", "0s"},
			server: []string{record, "if (charges.size === 2) return // It gives up after the provider's call.\n  " + record},
			check:  "cut connection", level: "warning", text: "look for the key", charges: 3},
		{name: "original status missing", server: []string{".set('Onced-Original-Status', '201')", ""},
			check: "lookup after", level: "warning", text: "Onced-Original-Status: 201", charges: 3},
		{name: "lookup by account not declared", file: []string{lastOption, "#"},
			check: "lookup account", level: "warning", text: "set lookup_by_account: true", charges: 3},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			service, charges := startExpressExample(t, c.server)
			file := rig.EditExample(t, rig.ReadFile(t, "test/charges/onced.yaml"), append([]string{"127.0.0.1:3000", service, ":8080", ":0"}, c.file...)...)
			address := rig.StartNode(t, nil, "--config", rig.WriteFile(t, rig.EditExample(t, file, c.running...))).Gateway
			if c.elsewhere {
				file, c.args = rig.EditExample(t, file, service, rig.FreeAddr(t)), []string{"--upstream", "http://" + service}
			}
			if c.direct {
				address = "http://" + strings.Replace(service, "127.0.0.1", "localhost", 1)
			}
			stdout, stderr, code := rig.Invoke(t, nil, append([]string{"verify", "--config", rig.WriteFile(t, file), "--yes", "--output", "json", address + "/charge",
				"--json", `{"card":"4242424242424242","amount":1299,"email":"ann@example.com"}`, "-H", "X-Account: acme", "--other-account", "X-Account: globex"}, c.args...)...)
			var report verifyReport
			if err := json.Unmarshal([]byte(stdout), &report); err != nil {
				t.Fatalf("%v: %s%s", err, stdout, stderr)
			}
			level := cmp.Or(c.level, "error")
			for _, check := range report.Checks {
				found := check.Level == "error" || check.Level == "warning"
				if found != (check.Name == c.check) || found && (check.Level != level || check.Fix == "" || !strings.Contains(check.Summary+check.Fix, c.text)) {
					t.Errorf("unexpected %+v", check)
				}
			}
			if want := map[string]int{"error": rig.ExitFailed, "warning": rig.ExitDegraded}[level]; code != want || len(report.Checks) < 11 || charges() != c.charges {
				t.Errorf("exit code %d, want %d; %d charges, want %d\n%s", code, want, charges(), c.charges, stdout)
			}
		})
	}
}

const verifiedLookup = "on_unknown: lookup, lookup: 'GET /charges/{key}'"

func TestVerifySendsNothing(t *testing.T) {
	t.Parallel()
	account := []string{"-H", "X-Account: a"}
	confirmed := func(args ...string) []string { return slices.Concat(account, []string{"--yes"}, args) }
	for _, c := range []struct {
		route string
		args  []string
		code  int
		text  string
	}{
		{verifiedLookup, account, rig.ExitRefused, "add --yes"},
		{verifiedLookup, []string{"--yes"}, rig.ExitRefused, "the sample has no account"},
		{verifiedLookup, confirmed("-H", "secret"), rig.ExitRefused, "--header: invalid header"},
		{verifiedLookup, confirmed("--other-account", "X-Account: a"), rig.ExitRefused, "the same X-Account"},
		{verifiedLookup, confirmed("--other-account", "X-Account: b", "--other-url", "http://127.0.0.1:1/charge"), rig.ExitRefused, "same gateway"},
		{verifiedLookup, confirmed("-H", "X-Idempotency-Key: k"), rig.ExitFailed, "add header:X-Idempotency-Key to key_from"},
		{"key_from: [body:/id]", confirmed("--json", `{"id":7}`), rig.ExitRefused, "always has the same key; write {key}"},
		{"key_pattern: 'o-[0-9]+'", confirmed(), rig.ExitRefused, "{number}"},
		{"key: off", confirmed(), rig.ExitFailed, "remove key: off"},
		{"mode: observe", confirmed(), rig.ExitFailed, "remove mode: observe"},
	} {
		file, url, requests := rig.UntouchedService(t, c.route)
		stdout, stderr, code := rig.Invoke(t, nil, append([]string{"verify", "--config", file, url}, c.args...)...)
		if code != c.code || !strings.Contains(stdout+stderr, c.text) || requests.Load() != 0 {
			t.Errorf("%s, %q: exit code %d, %d requests\n%s%s", c.route, c.args, code, requests.Load(), stdout, stderr)
		}
	}
}

func TestVerifyFile(t *testing.T) {
	t.Parallel()
	const block = "gateway:\n  upstream: http://127.0.0.1:1\n  account: header:X-Account\n"
	const named, route = block + "  service: shop\n", "  routes:\n    - match: POST /charge\n"
	for _, c := range []struct {
		file string
		code int
		text string
	}{
		{named + route + "      timeout: 5\n", rig.ExitRefused, "onced.yaml:7: "},
		{"data_dri: x\n" + named + route, rig.ExitRefused, `onced.yaml:1: unknown setting "data_dri"`},
		{"data_dir: x\n", rig.ExitDegraded, "has no gateway block"},
		{"", rig.ExitDegraded, "has no gateway block"},
		{named, rig.ExitFailed, "no route protects"},
		{block + route, rig.ExitDegraded, "add service: NAME"},
		{"token_file: /missing\n" + named + route, rig.ExitDegraded, "it has no lookup"},
		{named + route + "      retention: 10s\n", rig.ExitDegraded, "a retry after 10s runs the operation again"},
		{named + route + "      timeout: 24h\n      tombstone: 1h\n", rig.ExitDegraded, "a retry after 25h0m0s runs the operation again"},
		{named + route + "      timeout: 24h\n      lookup: GET /charges/{key}\n      lookup_by_account: true\n", 0, "protected, with a lookup"},
	} {
		if stdout, stderr, code := rig.Invoke(t, nil, "verify", "--config", rig.WriteFile(t, c.file)); code != c.code || !strings.Contains(stdout+stderr, c.text) {
			t.Errorf("%s: exit code %d\n%s%s", c.file, code, stdout, stderr)
		}
	}
}

// TestShippedFilesNameTheirService checks the gateway blocks of the examples and the deployments.
func TestShippedFilesNameTheirService(t *testing.T) {
	t.Parallel()
	for path, text := range filesWith(t, ".yaml") {
		if !strings.Contains("\n"+text, "\ngateway:\n") || strings.Contains(path, "/testdata/") {
			continue
		}
		stdout, stderr, code := rig.Invoke(t, nil, "verify", "--config", rig.WriteFile(t, text))
		if !strings.Contains(stdout, "its name is ") || code != rig.ExitDone && (code != rig.ExitDegraded || strings.Contains(path, "/examples/")) {
			t.Errorf("%s: exit code %d\n%s%s", path, code, stdout, stderr)
		}
	}
}

// verifyReport is the output of onced verify in JSON.
type verifyReport struct {
	Level  string
	Checks []struct{ Name, Level, Summary, Fix string }
}
