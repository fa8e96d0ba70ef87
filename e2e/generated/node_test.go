//go:build e2e && long && linux

package generated

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/internal/tokens"
)

// startRestoredNode returns the URL of a node that is restored from an empty backup, and an API token with all roles.
func startRestoredNode(t *testing.T, binary string) (api, token string) {
	dir := t.TempDir()
	token, line, err := tokens.New("default", tokens.AllRoles, "test")
	must(t, err)
	must(t, os.WriteFile(dir+"/tokens", []byte(line), 0o600))
	c, err := harness.NewCluster(harness.ClusterOptions{Binary: binary, Dir: dir, Count: 1})
	must(t, err)
	t.Cleanup(func() { c.Kill() })
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	must(t, c.Start())
	must(t, c.WaitReady(ctx))
	n, api := c.Nodes[0], c.URLs()[0]
	run(t, dir, binary, "backup", "backup", "--nodes", api)
	n.Kill()

	n.Data = dir + "/restored"
	n.Settings = harness.Settings{"no_auth": false, "tokens_file": dir + "/tokens"}
	run(t, dir, binary, "restore", "backup", "--data-dir", n.Data, "--node-id", n.Name, "--cluster-advertise", n.Peer)
	must(t, c.Start())
	must(t, c.WaitReady(ctx))
	return api, token
}

// addedLater is the name of a field, and a value, that openapi.yaml does not have.
const addedLater = "added_later"

// startLaterRelease returns the URL of a proxy that adds to the responses of a node. It leaves exports alone, because the
// node would refuse to import them.
func startLaterRelease(t *testing.T, api string) string {
	target, err := url.Parse(api)
	must(t, err)
	proxy := httputil.NewSingleHostReverseProxy(target)
	proxy.ModifyResponse = func(r *http.Response) error {
		if !strings.HasSuffix(r.Header.Get("Content-Type"), "json") || r.Request.URL.Path == "/v1/export" {
			return nil
		}
		defer r.Body.Close()
		var value any
		if err := json.NewDecoder(r.Body).Decode(&value); err != nil {
			return err
		}
		extend(value)
		body, err := json.Marshal(value)
		r.Body = io.NopCloser(bytes.NewReader(body))
		r.Header.Del("Content-Length")
		return err
	}
	server := httptest.NewServer(proxy)
	t.Cleanup(server.Close)
	return server.URL
}

// extend adds a field to every object, and replaces the values of some enumerations.
func extend(value any) {
	switch v := value.(type) {
	case []any:
		for _, element := range v {
			extend(element)
		}
	case map[string]any:
		for name, field := range v {
			extend(field)
			if name == "state" || name == "role" || name == "settled_by" || field == "idempotency_conflict" {
				v[name] = addedLater
			}
		}
		v[addedLater] = "x"
	}
}
