//go:build e2e

package cli

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/tokens"
)

// TestDoctorExitCode uses scripted nodes, because the result for real ones depends on the machine.
func TestDoctorExitCode(t *testing.T) {
	t.Parallel()
	discovered := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "" {
			t.Error("an address that is not in --nodes has received the token")
		}
		w.Write([]byte("{}"))
	}))
	defer discovered.Close()
	status := admin.ClusterStatus{NodeID: "n1", Leader: "n1"}
	var diagnosis admin.Diagnosis
	for _, id := range []string{"n1", "n2", "n3"} {
		status.Members = append(status.Members, admin.Member{ID: id, Voter: true, MemberInfo: admin.MemberInfo{API: discovered.URL}})
		diagnosis.Nodes = append(diagnosis.Nodes, admin.NodeDiagnosis{NodeID: id})
	}
	for _, tc := range []struct {
		status, code int
		want         string
	}{
		{http.StatusOK, rig.ExitDone, "3 of 3 APIs respond"},
		{http.StatusInternalServerError, rig.ExitFailed, "status 500"},
	} {
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/v1/cluster" {
				json.NewEncoder(w).Encode(status)
				return
			}
			w.WriteHeader(tc.status)
			json.NewEncoder(w).Encode(diagnosis)
		}))
		defer node.Close()
		stdout, stderr, code := rig.Invoke(t, nil, "doctor", "--nodes", node.URL, "--token", "t")
		if code != tc.code || !strings.Contains(stdout, tc.want) {
			t.Errorf("status %d: exit code %d, want %d and %q in\n%s%s", tc.status, code, tc.code, tc.want, stdout, stderr)
		}
	}
}

// TestDoctorTwoClusters examines two nodes that were started without peers, and with different tokens.
func TestDoctorTwoClusters(t *testing.T) {
	t.Parallel()
	token, line, err := tokens.New("ops", tokens.RoleAdmin, "")
	if err != nil {
		t.Fatal(err)
	}
	n1 := rig.StartNode(t, nil, "--tokens-file", rig.WriteFile(t, line))
	n2 := rig.StartNode(t, nil, "--tokens-file", rig.WriteFile(t, line+",backup"), "--node-id", "n2")
	for token, findings := range map[string][]string{
		token: {"error: the nodes belong to different clusters", "peers of the nodes", "error: tokens_file differs"},
		"":    {"fix: set ONCED_TOKEN"},
	} {
		stdout, _, code := rig.Invoke(t, []string{"ONCED_TOKEN=" + token}, "doctor", "--nodes", n1.API+","+n2.API)
		for _, want := range findings {
			if code != rig.ExitFailed || !strings.Contains(stdout, want) {
				t.Errorf("exit code %d, want %q in\n%s", code, want, stdout)
			}
		}
	}
}
