//go:build e2e

package cli

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/e2e/internal/rig"
)

// TestOlderReleasesAreNamed uses the versions that 0.2.0 and 0.3.0 report if they are built in a clone.
func TestOlderReleasesAreNamed(t *testing.T) {
	t.Parallel()
	status := onced.ClusterStatus{NodeID: "n1", Role: "leader", Leader: "n1", FeatureLevel: 3}
	var diagnosis onced.Diagnosis
	for id, info := range map[string]onced.MemberInfo{
		"n1": {Version: "v0.0.0-20261225095538-fafb2f43f766", MaxFeatureLevel: 3},
		"n2": {Version: "v0.0.0-20261228115826-8b493518c81c", MaxFeatureLevel: 8},
	} {
		status.Members = append(status.Members, onced.Member{ID: id, Voter: true, MemberInfo: info})
		diagnosis.Nodes = append(diagnosis.Nodes, onced.NodeDiagnosis{NodeID: id, Version: info.Version})
	}
	status.Assess(time.Now())
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/cluster" {
			json.NewEncoder(w).Encode(status)
			return
		}
		json.NewEncoder(w).Encode(diagnosis)
	}))
	defer node.Close()
	for command, want := range map[string]string{"status": "different versions (v0.", "doctor": "different versions", "upgrade check": "VERSION"} {
		stdout, stderr, _ := rig.Invoke(t, nil, append(strings.Fields(command), "--nodes", node.URL)...)
		if !strings.Contains(stdout, want) || !strings.Contains(stdout, "v0.2.0") || !strings.Contains(stdout, "v0.3.0") || strings.Contains(stdout, "v0.0.0") {
			t.Errorf("%s: want %q and only the names of the releases, got:\n%s%s", command, want, stdout, stderr)
		}
	}
}
