package httpapi

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/replicas"
	"github.com/onced/onced/internal/admin"
)

// fakeAdmin is an Admin with fixed results. It stores the last call.
type fakeAdmin struct {
	asked  string
	member admin.Member
	backup *admin.Backup
	err    error
}

func (a *fakeAdmin) Diagnose(context.Context) admin.Diagnosis {
	a.asked = "diagnose"
	return admin.Diagnosis{Nodes: []admin.NodeDiagnosis{{
		NodeID: "n1", Disk: admin.DiskDiagnosis{Error: "full"}, Peers: []admin.PeerProbe{{ID: "n2", Error: "refused"}},
		Certificates: []admin.Certificate{{IssuedAt: at, ExpiresAt: at}}, Settings: map[string]string{"request_timeout": "10s"},
	}}}
}

func (a *fakeAdmin) CompareTables(_ context.Context, cursor string) (replicas.Page, error) {
	a.asked = "compare " + cursor
	lost := replicas.Difference{Tenant: "t", Key: "k", Holds: map[string]string{"n1": "missing", "n2": "completed 0a1b2c3d"}}
	return replicas.Page{Nodes: []string{"n1", "n2"}, LeftOut: []string{"n3"}, Differences: []replicas.Difference{lost}, NextCursor: "c"}, a.err
}

func (a *fakeAdmin) ClearIncident(context.Context) (string, error) {
	a.asked = "clear"
	return "the tables differed", a.err
}

func (a *fakeAdmin) AddMember(_ context.Context, id, addr string) (admin.Member, error) {
	a.asked = fmt.Sprintf("add %s %s", id, addr)
	return a.member, a.err
}

func (a *fakeAdmin) RemoveMember(_ context.Context, id string, force bool) error {
	a.asked = fmt.Sprintf("remove %s %t", id, force)
	return a.err
}

func (a *fakeAdmin) Backup(_ context.Context, stale bool) (*admin.Backup, error) {
	a.asked = fmt.Sprintf("backup %t", stale)
	return a.backup, a.err
}

// TestMemberCalls verifies each result of the calls that change the membership.
func TestMemberCalls(t *testing.T) {
	const members = "/v1/cluster/members"
	refused := admin.MembershipErrorf(http.StatusConflict, "it would harm")
	unknown := admin.MembershipErrorf(http.StatusNotFound, "n9 is no member")
	for name, tc := range map[string]struct {
		method, target, body string
		err                  error
		status               int
		asked                string
		answer               string
	}{
		"add":                {"POST", members, `{"id":"n4","address":"h:1"}`, nil, 200, "add n4 h:1", `{"id":"n4","address":"h:1","voter":false,"role":"learner"}`},
		"add refused":        {"POST", members, `{"id":"n4","address":"h:1"}`, refused, 409, "add n4 h:1", "it would harm"},
		"add undecided":      {"POST", members, `{"id":"n4","address":"h:1"}`, onced.Problemf(onced.CodeUnavailable, "no leader"), 503, "add n4 h:1", "no leader"},
		"add without id":     {"POST", members, `{"address":"h:1"}`, nil, 400, "", `\"id\"`},
		"add no address":     {"POST", members, `{"id":"n4"}`, nil, 400, "", `\"address\"`},
		"add a typo":         {"POST", members, `{"id":"n4","adress":"h:1"}`, nil, 400, "", "adress"},
		"add nothing":        {"POST", members, ``, nil, 400, "", "empty"},
		"remove":             {"DELETE", members + "/n4", "", nil, 204, "remove n4 false", ""},
		"remove by force":    {"DELETE", members + "/n4?force=true&reason=dead", "", nil, 204, "remove n4 true", ""},
		"remove an escaped":  {"DELETE", members + "/n%2F4", "", unknown, 404, "remove n/4 false", "n9 is no member"},
		"remove unknown":     {"DELETE", members + "/n9", "", unknown, 404, "remove n9 false", "n9 is no member"},
		"remove, half force": {"DELETE", members + "/n9?force=yes", "", nil, 400, "", "force"},
		"remove, long why":   {"DELETE", members + "/n9?reason=" + strings.Repeat("x", onced.MaxReason+1), "", nil, 400, "", "reason"},
		"a list":             {"GET", members, "", nil, 405, "", "POST"},
	} {
		t.Run(name, func(t *testing.T) {
			a := &fakeAdmin{member: admin.Member{ID: "n4", Address: "h:1", Role: "learner"}, err: tc.err}
			cfg := config(&scripted{})
			cfg.Admin = a
			w := do(cfg, tc.method, tc.target, tc.body)
			if w.Code != tc.status || a.asked != tc.asked || !strings.Contains(w.Body.String(), tc.answer) {
				t.Errorf("status %d, asked %q: %s", w.Code, a.asked, w.Body)
			}
		})
	}
}

// TestAdminAudit verifies that each change and each backup is written to the audit log, whether it
// succeeds or not.
func TestAdminAudit(t *testing.T) {
	for target, method := range map[string]string{
		"/v1/cluster/members": "POST", "/v1/cluster/members/n4?reason=dead": "DELETE", "/v1/backup": "GET",
	} {
		for _, err := range []error{nil, admin.MembershipErrorf(409, "no majority"), onced.Problemf(onced.CodeUnavailable, "no leader")} {
			var log bytes.Buffer
			cfg := config(&scripted{})
			cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
			cfg.Admin = &fakeAdmin{err: err, backup: backupOf("all", 3)}
			do(cfg, method, target, `{"id":"n4","address":"h:1"}`)
			if n := strings.Count(log.String(), "msg=audit"); n != 1 {
				t.Errorf("%s %s: %d lines: %s", method, target, n, &log)
			}
			if ok := strings.Contains(log.String(), "outcome=ok"); ok != (err == nil) {
				t.Errorf("%s %s with %v: %s", method, target, err, &log)
			}
		}
	}
}

func backupOf(content string, size int64) *admin.Backup {
	return &admin.Backup{ReadCloser: io.NopCloser(strings.NewReader(content)), Size: size, Index: 7, ClusterID: "c"}
}

// TestBackup verifies that an incomplete backup breaks the connection.
func TestBackup(t *testing.T) {
	content := strings.Repeat("0123456789", 100_000)
	for name, tc := range map[string]struct {
		backup *admin.Backup
		whole  bool
	}{
		"whole":     {backupOf(content, int64(len(content))), true},
		"too short": {backupOf(content, int64(len(content))+1), false},
		"broken":    {&admin.Backup{ReadCloser: io.NopCloser(io.MultiReader(strings.NewReader(content), failing{})), Size: int64(len(content)) + 5}, false},
	} {
		t.Run(name, func(t *testing.T) {
			a := &fakeAdmin{backup: tc.backup}
			cfg := config(&scripted{})
			cfg.Admin = a
			server := httptest.NewServer(New(cfg))
			defer server.Close()
			response, err := http.Get(server.URL + "/v1/backup?stale=true")
			if err != nil {
				t.Fatal(err)
			}
			defer response.Body.Close()
			got, err := io.ReadAll(response.Body)
			if (err == nil) != tc.whole || tc.whole && string(got) != content || a.asked != "backup true" {
				t.Errorf("%d bytes, asked %q: %v", len(got), a.asked, err)
			}
			if tc.whole && (response.Header.Get(BackupIndexHeader) != "7" || response.Header.Get(BackupClusterHeader) != "c" || response.ContentLength != int64(len(content))) {
				t.Errorf("headers %v", response.Header)
			}
		})
	}
}

type failing struct{}

func (failing) Read([]byte) (int, error) { return 0, errors.New("the disk") }

// TestNoAdmin verifies that the endpoints that change or back up the cluster do not exist without an Admin.
func TestNoAdmin(t *testing.T) {
	if w := do(config(&scripted{}), "GET", "/v1/backup", ""); w.Code != 404 {
		t.Errorf("status %d", w.Code)
	}
}
