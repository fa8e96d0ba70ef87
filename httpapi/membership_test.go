package httpapi_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/httpapi"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/wire"
)

// memberOf is a node of a cluster with three members, or of none.
type memberOf string

func (memberOf) Status(context.Context) admin.ClusterStatus { return admin.ClusterStatus{} }
func (memberOf) Ready() error                               { return nil }
func (memberOf) Role() string                               { return "" }

func (m memberOf) Membership() (node, clusterID string, members int) {
	if m == "" {
		return "n1", "", 0
	}
	return "n1", string(m), 3
}

func TestOtherCluster(t *testing.T) {
	ours, other := strings.Repeat("a", 32), strings.Repeat("b", 32)
	for _, c := range []struct {
		cluster string
		named   []string
		refusal string // a part of the detail; "" = the node accepts the call
	}{
		{ours, nil, ""},
		{ours, []string{""}, ""},
		{ours, []string{ours}, ""},
		{ours, []string{other}, "node n1 belongs to cluster " + ours},
		{ours, []string{ours, other}, other},
		{ours, []string{wire.UnknownCluster}, "does not know its cluster yet"},
		{"", nil, ""},
		{"", []string{ours}, "has not found its cluster yet"},
	} {
		keeper := fsmtest.NewKeeper(func() onced.Instant { return 1 })
		api := httpapi.New(httpapi.Config{Keeper: keeper, Cluster: memberOf(c.cluster), Authenticator: httpapi.NoAuth{}})
		for _, call := range []string{"POST /v1/keys/k/reserve", "POST /v1/batch", "GET /healthz", "GET /readyz", "GET /missing"} {
			method, path, _ := strings.Cut(call, " ")
			r := httptest.NewRequest(method, "http://127.0.0.1"+path, strings.NewReader(`{"fingerprint":"f"}`))
			r.Header[wire.ClusterHeader] = c.named
			w := httptest.NewRecorder()
			api.ServeHTTP(w, r)
			_, _, members := memberOf(c.cluster).Membership()
			if id, ok := wire.IdentityOf(w.Header()); !ok || id != (wire.Identity{Cluster: c.cluster, Members: members}) {
				t.Errorf("%+v, %s: got the headers %v", c, call, w.Header())
			}
			if name := w.Header().Get(wire.NodeHeader); name != map[string]string{"/healthz": "n1"}[path] {
				t.Errorf("%+v, %s: got the node's name %q", c, call, name)
			}
			refused := w.Code == http.StatusServiceUnavailable && w.Header().Get("Connection") == "close"
			if id, ok := wire.DecodeRefusal(w.Body.Bytes()); ok != refused || ok && id.Cluster != c.cluster {
				t.Errorf("%+v, %s: got the body %s", c, call, w.Body)
			}
			if refused != (c.refusal != "") || !strings.Contains(w.Body.String(), c.refusal) {
				t.Errorf("%+v, %s: got %d %s", c, call, w.Code, w.Body)
			}
		}
		_, err := keeper.Get(t.Context(), onced.GetRequest{ID: onced.ID{Tenant: "default", Key: "k"}})
		if reserved := err == nil; reserved != (c.refusal == "") {
			t.Errorf("%+v: reading the key: %v", c, err)
		}
	}
}
