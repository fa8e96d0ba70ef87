//go:build e2e

package cli

import (
	"strings"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/admin"
)

// TestRefusals checks that invalid commands print one line and exit with code 2. The tests of internal/config cover all
// settings of nodes and gateways.
func TestRefusals(t *testing.T) {
	t.Parallel()
	valid := rig.WriteFile(t, rig.RouteConfig("http://127.0.0.1:3000", "POST /charge"))
	resolve := func(args ...string) []string {
		return append([]string{"keys", "resolve", "--reason", "r", "k"}, args...)
	}
	for _, c := range []struct {
		name string
		env  []string
		args []string
		want string
	}{
		{"no command", nil, nil, `expected one of "serve"`},
		{"unknown command", nil, []string{"sevre"}, "sevre"},
		{"unknown flag", nil, []string{"serve", "--data"}, "unknown flag --data"},
		{"flag value", nil, []string{"serve", "--election-timeout", "soon"}, "--election-timeout"},
		{"variable value", []string{"ONCED_ELECTION_TIMEOUT=soon"}, []string{"serve"}, "ONCED_ELECTION_TIMEOUT"},
		{"variable that is not a bool", []string{"ONCED_NO_AUTH=perhaps"}, []string{"serve"}, "ONCED_NO_AUTH"},
		{"file value", nil, []string{"serve", "--config", rig.WriteFile(t, "request_timeout: soon\n")}, "onced.yaml:1: invalid duration"},
		{"missing file", nil, []string{"serve", "--config", "none.yaml"}, "none.yaml"},
		{"missing tokens file", nil, []string{"serve", "--tokens-file", "/nonexistent/tokens"}, "tokens_file: "},
		{"missing certificate", nil, []string{"serve", "--http-tls-cert", "/nonexistent/c", "--http-tls-key", "/nonexistent/k"}, "http_tls_cert, http_tls_key: reading certificate /nonexistent/c"},

		{"upstream without a scheme", nil, []string{"dev", "--upstream", "localhost:3000", "--protect", "/charge"}, `--upstream: invalid URL "localhost:3000": expected http://host:port`},
		{"method that is never protected", nil, []string{"dev", "--upstream", "http://localhost:3000", "--protect", "GET /charge"}, "--protect: GET requests are never protected"},
		{"nothing to protect", nil, []string{"dev", "--upstream", "http://localhost:3000"}, "missing flags: --protect=ROUTE"},

		{"gateway without routes", nil, []string{"gateway"}, "config: set it to a file with a gateway block"},
		{"missing token file", nil, []string{"gateway", "--config", valid, "--token-file", "/nonexistent/t"}, "token_file: open /nonexistent/t"},
		{"empty token file", nil, []string{"gateway", "--config", valid, "--token-file", rig.WriteFile(t, "\n")}, "is empty; put the first line"},
		{"missing certificate authorities", nil, []string{"gateway", "--config", valid, "--ca", "/nonexistent/ca"}, "ca: reading certificate authorities"},

		{"tenant of a token", nil, []string{"token", "new", "--tenant", "a b", "--role", "client"}, "tenant: "},
		{"role of a token", nil, []string{"token", "new", "--tenant", "a", "--role", "root"}, "role: "},
		{"invalid node", nil, []string{"status", "--nodes", "127.0.0.1:8480"}, "--nodes"},
		{"invalid certificate authorities", nil, []string{"keys", "list", "--ca", rig.WriteFile(t, "text")}, "contains no PEM certificate"},
		{"invalid output", nil, []string{"status", "--output", "xml"}, "--output"},
		{"missing key", nil, []string{"keys", "get"}, "<key>"},
		{"key and dry run", nil, []string{"keys", "resolve", "k", "--dry-run", "--outcome", "released", "--reason", "r"}, "KEY cannot be used with"},
		{"tenant and all tenants", nil, []string{"keys", "resolve", "--all-tenants", "--tenant", "acme", "--yes", "--outcome", "released", "--reason", "r"}, "--tenant and --all-tenants exclude each other"},
		{"list of a tenant and all tenants", nil, []string{"keys", "list", "--all-tenants", "--tenant", "acme"}, "--tenant and --all-tenants exclude each other"},
		{"tenant and all tenants in the environment", []string{"ONCED_ALL_TENANTS=true"}, []string{"keys", "list", "--tenant", "acme"}, "--tenant and --all-tenants exclude each other"},
		{"empty key", nil, []string{"keys", "resolve", "", "--outcome", "released", "--reason", "r"}, "the key is empty"},
		{"empty route", nil, []string{"keys", "resolve", "--route", "", "--yes", "--outcome", "released", "--reason", "r"}, "--route: the value must not be empty"},
		{"many keys without a terminal", nil, []string{"keys", "resolve", "--all-tenants", "--outcome", "released", "--reason", "r"}, "--yes: "},
		{"many keys by force", nil, []string{"keys", "resolve", "--force", "--yes", "--outcome", "released", "--reason", "r"}, "--force: "},
		{"invalid list of keys", nil, []string{"keys", "resolve", "--from", rig.WriteFile(t, "{}"), "--yes", "--outcome", "released", "--reason", "r"}, "is not the output of onced keys list"},
		{"invalid key", nil, []string{"keys", "get", "schlüssel"}, "printable ASCII"},
		{"invalid tenant", nil, []string{"keys", "get", "--tenant", "a b", "k"}, "tenant"},
		{"invalid token", []string{"ONCED_TOKEN=a b"}, []string{"keys", "get", "k"}, "token"},
		{"invalid scope", nil, []string{"keys", "get", "--scope", "ü", "k"}, "scope"},
		{"long wait", nil, []string{"keys", "get", "--wait", "2m", "k"}, "--wait: 2m0s is out of range"},
		{"unknown state", nil, []string{"keys", "list", "--state", "done"}, "--state"},
		{"invalid limit", nil, []string{"keys", "list", "--limit", "1001"}, "--limit: 1001 is out of range"},

		{"no outcome", nil, resolve(), "--outcome"},
		{"unknown outcome", nil, resolve("--outcome", "done"), "--outcome"},
		{"no reason", nil, []string{"keys", "resolve", "--outcome", "released", "k"}, "--reason"},
		{"empty reason", nil, resolve("--outcome", "released", "--reason", ""), "--reason: the text must not be empty"},
		{"no response", nil, resolve("--outcome", "completed"), "set the response"},
		{"two responses", nil, resolve("--outcome", "completed", "--response", "f", "--status", "200"), "set the response"},
		{"response of a released key", nil, resolve("--outcome", "released", "--status", "200"), "a released key has no response"},
		{"invalid response file", nil, resolve("--outcome", "completed", "--response", rig.WriteFile(t, `{"state":200}`)), `"state"`},
		{"invalid header", nil, resolve("--outcome", "completed", "--status", "200", "--header", "none"), "--header"},
		{"invalid status", nil, resolve("--outcome", "completed", "--status", "99"), "--status: 99 is out of range"},
		{"bench mode", nil, []string{"bench", "--mode", "all"}, "--mode"},
		{"bench concurrency", nil, []string{"bench", "--concurrency", "0"}, "--concurrency"},
		{"demo size", nil, []string{"demo", "--keys", "0"}, "--keys"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			stdout, stderr, code := rig.Invoke(t, c.env, c.args...)
			if code != rig.ExitRefused || stdout != "" {
				t.Errorf("exit code %d, stdout %q", code, stdout)
			}
			if !strings.Contains(stderr, c.want) || strings.Count(stderr, "\n") != 1 || !strings.HasPrefix(stderr, "onced: ") {
				t.Errorf("stderr is %q, want one line with %q", stderr, c.want)
			}
		})
	}
}

func TestHelp(t *testing.T) {
	t.Parallel()
	for _, args := range [][]string{{"--help"}, {"help"}, {"help", "dev"}, {"serve", "--help"}, {"demo", "-h"}, {"keys", "-h"}, {"keys", "resolve", "-h"}} {
		stdout, stderr, code := rig.Invoke(t, []string{"ONCED_HELP=1"}, args...)
		if code != rig.ExitDone || !strings.HasPrefix(stdout, "Usage: onced") || stderr != "" {
			t.Errorf("%v: exit code %d, stdout %q, stderr %q", args, code, stdout, stderr)
		}
	}
}

func TestVersion(t *testing.T) {
	t.Parallel()
	stdout, stderr, code := rig.Invoke(t, nil, "version")
	if code != rig.ExitDone || stderr != "" {
		t.Fatalf("exit code %d, stderr %q", code, stderr)
	}
	for i, want := range []string{"onced " + admin.Version, "commit ", "go go1.", "feature level "} {
		if lines := strings.Split(stdout, "\n"); len(lines) != 5 || !strings.HasPrefix(lines[i], want) {
			t.Errorf("line %d of %q does not begin with %q", i+1, stdout, want)
		}
	}
}
