//go:build e2e

package keys

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/onced/onced"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/remote"
	"github.com/onced/onced/internal/reports"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/wire"
	"github.com/onced/onced/lab/testenv"
)

// Texts that a client can store. Each begins with EVIL, so that the test sees whether a command has printed it.
const (
	hostileText   = "EVIL\x1b[2J\a\u009b1m\r\b\x00\x7f\u202e\u2028\U000e0041\t\nFORGED"
	hostileHeader = "EVIL\u009b1m\u202e\t\x9b\xff"
	hostileName   = `EVIL\';echo FORGED;'$(echo "x") !#` // Keys and scopes are ASCII.
)

// storeHostileTexts stores the texts wherever a client, a service, or a Redis client can. It returns the responses by key.
func storeHostileTexts(t *testing.T, api, redisAddr string) map[onced.Key]*onced.Response {
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	k, err := remote.New(remote.Config{Nodes: []string{api}, Timeout: rig.Timeout})
	must(k, err)
	defer k.Close(t.Context())
	responses := map[onced.Key]*onced.Response{
		"headers":       {Status: 200, Headers: []onced.Header{{Name: "X-`'$", Value: hostileHeader}, {Name: "X-Long", Value: strings.Repeat("x", 300<<10)}}},
		"controls":      {Status: 200, Body: []byte(hostileText)},
		"overwritten":   {Status: 200, Body: []byte("EVIL\rFORGED\r\n")},
		"continuations": {Status: 200, Body: []byte(strings.Repeat("\x80", 5000))},
		"long":          {Status: 200, Body: []byte(strings.Repeat("é", 400<<10))},
		"released":      nil,
		hostileName:     nil,
	}
	for key, response := range responses {
		id := onced.ID{Key: key, Scope: hostileName}
		granted, err := k.Reserve(t.Context(), onced.ReserveRequest{
			ID: id, Fingerprint: hostileText, Owner: hostileText, Route: hostileText, Request: hostileText, Service: hostileText,
		})
		must(granted, err)
		ending := onced.CompleteRequest{ID: id, Token: granted.Record.Token, Response: response}
		if response == nil {
			ending.Unknown, ending.Reason = true, hostileText
		}
		must(k.Complete(t.Context(), ending))
	}
	must(k.Resolve(t.Context(), onced.ResolveRequest{ID: onced.ID{Key: "released", Scope: hostileName}, Reason: hostileText, Force: true}))
	must(nil, k.Report(t.Context(), reports.Report{
		Observed:  []reports.ObservedCount{{Route: hostileText, Result: reports.ObservedFirst, Count: 1}},
		Unmatched: []reports.UnmatchedCount{{Request: hostileText, Count: 1}},
	}))
	must(k.Reserve(t.Context(), onced.ReserveRequest{ID: onced.ID{Key: "routed"}, RouteDigest: claimHostileRoute(t, api, "1")}))
	conn, err := net.Dial("tcp", redisAddr)
	must(conn, err)
	redis := rig.NewRedisConn(t, conn)
	redis.Want("SET "+strconv.Quote(hostileText+hostileHeader)+" running", "+OK")
	redis.Want(strconv.Quote(hostileText+hostileHeader), "-")
	return responses
}

// claimHostileRoute returns the digest of the route. The cluster refuses a second setting, which would hide the key of the first.
func claimHostileRoute(t *testing.T, api, setting string) string {
	k, err := remote.New(remote.Config{Nodes: []string{api}, Timeout: rig.Timeout})
	if err != nil {
		t.Fatal(err)
	}
	defer k.Close(t.Context())
	claim := routelist.RouteClaim{Purpose: routelist.ClaimUse, Route: routelist.Route{
		Service: hostileText, Name: hostileText, Match: hostileText, RetentionMs: time.Hour.Milliseconds(),
		Settings: []routelist.RouteSetting{{Name: hostileText, Value: hostileText + setting}},
	}}
	if _, err := k.ClaimRoutes(t.Context(), []routelist.RouteClaim{claim}); err != nil {
		t.Fatal(err)
	}
	return claim.Digest()
}

// hostileServer stands for a service, or a node of a modified release, whose texts are all hostile.
func hostileServer(t *testing.T, status int, body any) string {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", wire.ProblemType)
		w.WriteHeader(status)
		json.NewEncoder(w).Encode(body)
	}))
	t.Cleanup(server.Close)
	return server.URL
}

// wantSafe checks that an output can neither control a terminal, nor forge or flood its lines.
func wantSafe(t *testing.T, output string) {
	t.Helper()
	if !utf8.ValidString(output) || strings.ContainsFunc(output, func(c rune) bool { return !unicode.IsGraphic(c) && c != '\n' }) {
		t.Errorf("the output has raw bytes: %.3000q", output)
	}
	for line := range strings.Lines(output) {
		if strings.HasPrefix(line, "FORGED") || len(line) > 10_000 && !json.Valid([]byte(line)) {
			t.Errorf("the output has the line %.200q of %d bytes", line, len(line))
		}
	}
}

// TestHostileTexts runs every command that prints what others have stored or sent.
func TestHostileTexts(t *testing.T) {
	t.Parallel()
	redisAddr := rig.FreeAddr(t)
	node := rig.StartNode(t, nil, "--redis-addr", redisAddr, "--config", rig.WriteFile(t, "redis_in_flight: {value: running, lease: 1s}"), "--log-format", "json")
	responses := storeHostileTexts(t, node.API, redisAddr)
	problem := map[string]any{"code": "invalid_request", "status": 400, "detail": hostileText + strings.Repeat("x", 100<<10)}
	failing := hostileServer(t, http.StatusBadRequest, problem)
	inLine := strings.NewReplacer("\t", "", "\n", "").Replace(hostileText) // Nodes check the names of their peers.
	modified := hostileServer(t, http.StatusOK, admin.ClusterStatus{
		ClusterID: inLine, NodeID: inLine, Leader: inLine, Health: admin.Degraded, Problems: []string{hostileText}, Hints: []string{hostileText},
		Members:     []admin.Member{{ID: inLine, Role: inLine, Address: hostileText, NotReady: hostileText, MemberInfo: admin.MemberInfo{Version: hostileText}}},
		UnknownKeys: []admin.UnknownKeys{{Route: hostileText, Count: 1}},
	})
	backup := filepath.Join(t.TempDir(), "backup")
	runHostile := func(t *testing.T, args ...string) (stdout, both string) {
		t.Helper()
		claimHostileRoute(t, node.API, "2") // The cluster forgets a refusal after routelist.RefusalMemory.
		stdout, stderr, _ := rig.Invoke(t, []string{"ONCED_NODES=" + node.API}, args...)
		wantSafe(t, stdout)
		wantSafe(t, stderr)
		return stdout, stdout + stderr
	}
	runHostile(t, "backup", backup)

	scope, release := "--scope="+hostileName, []string{"keys", "resolve", "--reason=r", "--outcome=released"}
	sample := []string{"verify", "--config", rig.WriteFile(t, "gateway: {upstream: 'http://"+rig.FreeAddr(t)+"', account: single, routes: [{match: POST /charge}]}")}
	for _, c := range []struct {
		args  []string
		shows string // "" means EVIL
	}{
		{args: []string{"keys", "get", scope, "headers"}},
		{args: []string{"keys", "get", scope, "controls"}},
		{args: []string{"keys", "get", scope, "overwritten"}},
		{args: []string{"keys", "get", scope, "continuations"}},
		{args: []string{"keys", "get", scope, "long"}},
		{args: []string{"keys", "get", scope, "released"}, shows: "key_not_found"},
		{args: []string{"keys", "get", scope, hostileName}},
		{args: []string{"keys", "get", "--scope=other", hostileName}},
		{args: []string{"keys", "forget", hostileName}},
		{args: []string{"keys", "list", "--all-tenants"}},
		{args: []string{"keys", "list", "--scope=onced:redis:0"}},
		{args: []string{"keys", "resolve", "--reason=r", "--outcome=completed", "--status=200", "--dry-run"}},
		{args: []string{"routes", "--settings"}},
		{args: []string{"routes", "accept", "--dry-run"}},
		{args: []string{"status"}},
		{args: []string{"doctor"}},
		{args: []string{"export", "-"}},
		{args: append(sample, failing+"/charge", "--yes")},
		{args: []string{"status", "--nodes", modified}},
		{args: []string{"doctor", "--nodes", modified}},
		{args: []string{"members", "list", "--nodes", modified}},
		{args: []string{"upgrade", "check", "--nodes", modified}},
		{args: []string{"status", "--nodes", failing}},
		{args: []string{"status", "--ready", "--nodes", failing}},
		{args: []string{"doctor", "--nodes", failing}},
		{args: []string{"keys", "get", "k", "--nodes", failing}},
		{args: append(release, "k", "--nodes", failing)},
		{args: []string{"members", "remove", "n2", "--nodes", failing}},
		{args: []string{"gap", "end", "--nodes", failing}},
		{args: []string{"backup", "file", "--nodes", failing}},
	} {
		t.Run(strings.Join(c.args[:min(len(c.args), 2)], " "), func(t *testing.T) {
			_, table := runHostile(t, c.args...)
			rig.WantText(t, table, cmp.Or(c.shows, "EVIL"))
			stdout, _ := runHostile(t, slices.Concat(c.args, []string{"--output=json"})...)
			for values := json.NewDecoder(strings.NewReader(stdout)); ; {
				if err := values.Decode(new(any)); err == io.EOF {
					break
				} else if err != nil {
					t.Fatalf("%v in %.1000s", err, stdout)
				}
			}
		})
	}

	t.Run("JSON has every byte", func(t *testing.T) {
		exported, _ := runHostile(t, "export", "-")
		file := filepath.Join(t.TempDir(), "export")
		runHostile(t, "export", file)
		values := func(lines string) (all []any) {
			for line := range strings.Lines(lines) {
				all = append(all, nil)
				json.Unmarshal([]byte(line), &all[len(all)-1])
			}
			return all
		}
		if !reflect.DeepEqual(values(exported), values(rig.ReadFile(t, file))) {
			t.Error("the export to a file differs from that to the standard output")
		}
		for key, want := range responses {
			if want == nil {
				continue
			}
			stdout, _ := runHostile(t, "keys", "get", scope, string(key), "--output=json")
			if got, err := wire.DecodeRecord([]byte(stdout)); err != nil || got.Route != hostileText || !got.Response.Equal(want) {
				t.Errorf("%s is %.500s, %v", key, stdout, err)
			}
		}
	})
	t.Run("restore and gap", func(t *testing.T) {
		dir := t.TempDir()
		_, restored := runHostile(t, "restore", backup, "--node-id=n1", "--data-dir", dir)
		rig.WantText(t, restored, "EVIL")
		_, gap := runHostile(t, "gap", "end", "--dry-run", "--nodes", rig.StartNode(t, nil, "--data-dir", dir).API)
		rig.WantText(t, gap, "EVIL")
	})
	t.Run("log", func(t *testing.T) {
		wantSafe(t, node.WaitLine(t, `"msg":"audit"`))
	})
	// The first line is a comment with the route. zsh runs it, as it does in a terminal.
	for _, shell := range [][]string{{"sh", "-c"}, {"bash", "-c"}, {"fish", "--no-config", "-c"}, {"zsh", "-f", "-i", "-s"}} {
		t.Run("suggested command in "+shell[0], func(t *testing.T) {
			testenv.Programs(t, shell[0])
			reason := strings.NewReplacer("\x00", "", "FORGED", "").Replace(hostileText) + hostileName
			_, output := runHostile(t, "keys", "forget", hostileName, "--reason", reason)
			suggested, _, _ := strings.Cut(output, "onced: ")
			script := strings.Replace(suggested, "onced keys forget", `printf '<%s>'`, 1)
			pasted := exec.CommandContext(t.Context(), shell[0], append(shell[1:], script)...)
			if pasted.Env = []string{"HOME=" + t.TempDir(), "LC_ALL=C.UTF-8"}; shell[0] == "zsh" {
				pasted.Args, pasted.Stdin = append(shell, "+m", "+Z"), strings.NewReader(script)
			}
			want := fmt.Sprintf("<--reason=%s><--tenant=default><%s><%s>", reason, scope, hostileName)
			if got, err := pasted.Output(); string(got) != want {
				t.Errorf("%s\nprints %q, %v; want %q", script, got, err, want)
			}
		})
	}
}
