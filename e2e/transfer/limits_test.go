//go:build e2e && linux

package transfer

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/testenv"
)

// cappedBinary returns the command under a memory cap, which the race detector would exceed.
func cappedBinary(t *testing.T) string {
	t.Helper()
	testenv.Processes(t)
	if os.Getenv("ONCED_E2E_RACE") == "" {
		return testenv.Capped(t, rig.Binary)
	}
	plain, err := testenv.Binary(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	return testenv.Capped(t, plain)
}

// runWithInput is like run for another program.
func runWithInput(t *testing.T, program string, input io.Reader, args ...string) rig.Output {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), rig.Timeout)
	defer cancel()
	command := exec.CommandContext(ctx, program, args...)
	command.Stdin = input
	text, err := command.CombinedOutput()
	if command.ProcessState == nil {
		t.Fatal(err)
	}
	return rig.Output{Text: fmt.Sprintf("%.5000s", text), Code: command.ProcessState.ExitCode()}
}

// endless repeats a text forever.
type endless string

func (e endless) Read(p []byte) (int, error) {
	return copy(p, strings.Repeat(string(e), max(1, len(p)/len(e)))), nil
}

// TestImportCallLimits sends small JSON that would need much memory, in many calls at once.
func TestImportCallLimits(t *testing.T) {
	t.Parallel()
	capped := cappedBinary(t)
	c := rig.NewCluster(t, 1, func(n *harness.Node) { n.Binary, n.Settings["request_timeout"] = capped, "25s" })
	c.StartNodes()
	fill := func(start, element, end string) string {
		return `{"items":[` + start + strings.Repeat(element, 8_000_000/len(element)) + end + `]}`
	}
	const response = `{"tenant":"acme","key":"k","response":{"status":201,"headers":[`
	var calls sync.WaitGroup
	for _, test := range []struct {
		body, want string
		count      int
	}{
		{fill("", "{},", "{}"), "more than 1000 items", 80},
		{fill("", "null,", "null"), "more than 1000 items", 1},
		{fill(response, `["a",""],`, `["a",""]]}}`), "more than 1000000 values", 2},
		{fill(response+"[", `"",`, `""]]}}`), "more than 1000000 values", 2},
		{fill(`{"checkpoint":[`, "[],", "[]]}"), "more than 1000000 values", 1},
		{fill(`{"checkpoint":`, "[", ""), "exceeded max depth", 1},
	} {
		for range test.count {
			calls.Go(func() {
				if text := importCall(t, c, test.body); !strings.Contains(text, test.want) && !strings.Contains(text, "busy with other imports") {
					t.Errorf("%.80s: got %.300s, want %s", test.body, text, test.want)
				}
			})
		}
	}
	calls.Wait()
	for body, want := range map[string]string{
		`{"items":[` + strings.Repeat("{},", admin.MaxImportItems) + `{}]}`:                                         "more than 1000 items",
		`{"items":[{"tenant":"acme","key":"padded  ","state":"unknown"}]}`:                                          "ends with a space",
		`{"items":[{"tenant":"acme","key":"k","state":"unknown","expires_at":"2025-01-02 10:00"}]}`:                 "has no time zone",
		`{"items":[{"tenant":"acme","key":"k","state":"unknown","route":null,"created_at":"2025-01-02 10:00+00"}]}`: `["added"]`,
	} {
		if text := importCall(t, c, body); !strings.Contains(text, want) {
			t.Errorf("%.80s: got %s, want %s", body, text, want)
		}
	}
	_, err := c.Reserve(t.Context(), rig.Reservation("afterwards", "owner"))
	c.Must(err)
}

func importCall(t *testing.T, c *rig.Cluster, body string) string {
	request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, c.URLs()[0]+"/v1/import", strings.NewReader(body))
	if err != nil {
		return err.Error()
	}
	request.Header.Set("Expect", "100-continue") // A busy node responds without reading the body.
	r, err := (&http.Transport{ExpectContinueTimeout: rig.Timeout, DisableKeepAlives: true}).RoundTrip(request)
	if err != nil {
		return err.Error()
	}
	defer r.Body.Close()
	text, err := io.ReadAll(r.Body)
	return fmt.Sprint(string(text), err)
}

// TestImportSourceLimits gives each source an entry that would not fit into the memory cap.
func TestImportSourceLimits(t *testing.T) {
	t.Parallel()
	testImportSourceLimits(t, rig.Short)
}

func testImportSourceLimits(t *testing.T, form rig.Form) {
	capped := cappedBinary(t)
	dryRun := func(input io.Reader, args ...string) rig.Output {
		if args[0] != "jsonl" {
			args = append(args, "--for", "middleware", "--scope=", "--account", "acme")
		}
		return runWithInput(t, capped, input, append(append([]string{"import"}, args...), "--dry-run")...)
	}
	after := func(start string, rest endless) io.Reader { return io.MultiReader(strings.NewReader(start), rest) }
	dryRun(after("\n", "x"), "jsonl", "-").Want(t, 1, "line 2 is longer than the limit of 50MiB")
	dryRun(strings.NewReader(`{"response":{"headers":[`+strings.Repeat(`["a",""],`, 2<<20)), "jsonl", "-").Want(t, 1, "more than 1000000 values")
	dryRun(strings.NewReader(`{"value":"`+strings.Repeat("x", 21<<20)+`"}`), "jsonl", "-").Want(t, 1, "it has about")
	dryRun(endless("x"), "csv", "-").Want(t, 1, "line 1 is longer than the limit of 20MiB")
	dryRun(after("key,response\nk,\"", "some lines\n"), "csv", "-").Want(t, 1, "the row in line 2 is longer than the limit")
	dryRun(strings.NewReader("key,response\nk,\"["+strings.Repeat("0,", 9<<20)+"0]\""), "csv", "-").Want(t, 1, "the value is not JSON with")

	source, cli := startSourceRedis(t)
	cli("setrange", "idem:POST:/charge:huge", "21000000", "x")
	cli("eval", `local value = '["' .. string.rep('x', 2^20) .. '", 201]'
		for i = 1, ARGV[1] do redis.call('set', 'idem:POST:/charge:' .. i, value) end`, "0", fmt.Sprint(form.Pick(3, 600)))
	out := dryRun(nil, "redis", source).Want(t, 1, `huge": the value has 21000001 bytes`, fmt.Sprint(form.Pick(3, 600), " with a result"))
	if n := strings.Count(out.Text, "100%"); n < 1 || n > form.Pick(1, 2) { // With many keys, a late update is rounded up.
		t.Errorf("the progress must reach its end once:\n%s", out.Text)
	}

	url, _ := startPostgres(t, nil)
	dryRun(nil, "postgres", url("shop"), "--query", "SELECT 'k' AS key, repeat('x', 21000000) AS response").Want(t, 1, "a row is longer than the limit")
}

// TestImportUnusualExport moves records that only the HTTP API can match, and a body that its escapes make six times as long.
func TestImportUnusualExport(t *testing.T) {
	t.Parallel()
	testImportUnusualExport(t, rig.Short)
}

func testImportUnusualExport(t *testing.T, form rig.Form) {
	capped := cappedBinary(t)
	start := func() *rig.Cluster {
		c := rig.NewCluster(t, 1, func(n *harness.Node) { n.Settings["max_response_bytes"] = "8MiB" })
		c.StartNodes()
		return c
	}
	from, to := start(), start()
	const escapes = "\x1b[2J\u009b2J\u202e\x7f"
	bodies := map[string]string{" padded ": "\u009b2J\u202e", `"quoted"`: escapes, "zeros": strings.Repeat("\x00", form.Pick(2, 8)<<20)}
	request := func(key string) onced.ReserveRequest {
		return onced.ReserveRequest{ID: onced.ID{Scope: " ", Key: onced.Key(key)}, Fingerprint: "f1:" + escapes, Request: "POST /:id"}
	}
	for key, body := range bodies {
		r, err := from.Reserve(t.Context(), request(key))
		from.Must(err)
		_, err = from.Complete(t.Context(), onced.CompleteRequest{ID: request(key).ID, Token: r.Record.Token, Response: &onced.Response{Status: 201, Body: []byte(body)}})
		from.Must(err)
	}
	file, _ := exportKeys(from)
	runWithInput(t, capped, nil, "import", "jsonl", file, "--nodes", to.URLs()[0], "--state-file", filepath.Join(to.Dir, "state")).Want(t, 0, "3 added")
	for key, body := range bodies {
		if r, err := to.Reserve(t.Context(), request(key)); err != nil || r.Record.Response == nil || string(r.Record.Response.Body) != body {
			t.Errorf("%q has lost its response: %v", key, err)
		}
	}
}
