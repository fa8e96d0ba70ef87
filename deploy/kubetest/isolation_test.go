package kubetest

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestOtherClustersAreSafe verifies that TestGuide neither uses the current context nor changes a cluster that is in use.
func TestOtherClustersAreSafe(t *testing.T) {
	needKubectl(t)
	home := t.TempDir()
	t.Setenv("HOME", home)
	t.Setenv("KUBECONFIG", kubeconfig(t, home+"/.kube", func(_ http.ResponseWriter, r *http.Request) {
		t.Errorf("the current context got %s %s", r.Method, r.URL)
	}))
	refusals := map[string]string{"": "absolute path", home + "/missing": "absolute path", os.DevNull: "selects no cluster"}
	refusals[home+"/.kube/config"] = "your usual kubeconfig"
	for _, namespace := range []string{"onced", "payments", "monitoring"} {
		config := kubeconfig(t, t.TempDir(), func(w http.ResponseWriter, r *http.Request) {
			want(t, "the method of a request to a cluster in use", r.Method, http.MethodGet)
			fmt.Fprintf(w, `{"items": [{"metadata": {"name": "default"}}, {"metadata": {"name": %q}}]}`, namespace)
		})
		refusals[config] = "the namespace " + namespace + " exists already"
	}
	for config, refusal := range refusals {
		t.Setenv("ONCED_KUBECONFIG", config)
		if _, err := openCluster(t); err == nil || !strings.Contains(err.Error(), refusal) {
			t.Errorf("ONCED_KUBECONFIG=%s: got error %v, want %q", config, err, refusal)
		}
	}
}

func TestContextCannotChange(t *testing.T) {
	needKubectl(t)
	dir := t.TempDir()
	t.Setenv("ONCED_KUBECONFIG", kubeconfig(t, dir, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "{}") }))
	c, err := openCluster(t)
	must(t, err)
	kubeconfig(t, dir, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "another cluster") })
	want(t, "the response", c.shell("kubectl get --raw /api"), "{}")
}

// kubeconfig starts a server, and returns a file in dir that selects it.
func kubeconfig(t *testing.T, dir string, handler http.HandlerFunc) string {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	file := filepath.Join(dir, "config")
	must(t, os.MkdirAll(dir, 0o700))
	must(t, os.WriteFile(file, fmt.Appendf(nil, `apiVersion: v1
kind: Config
current-context: test
contexts: [{name: test, context: {cluster: test}}]
clusters: [{name: test, cluster: {server: %q}}]
`, server.URL), 0o600))
	return file
}
