//go:build e2e && slow && linux

package sizes

import (
	"bytes"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strconv"
	"sync/atomic"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
)

// TestConnectionsToASlowNode counts the connections of a gateway whose writes time out, although its node responds.
func TestConnectionsToASlowNode(t *testing.T) {
	s := startLargeSite(t)
	var slow atomic.Bool
	var connections atomic.Int64
	node := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: s.node.API})
	front := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if slow.Load() && r.Method == http.MethodPost {
			<-r.Context().Done()
			return
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		node.ServeHTTP(w, r)
	}))
	front.Config.ConnState = func(_ net.Conn, state http.ConnState) {
		if state == http.StateNew {
			connections.Add(1)
		}
	}
	front.Start()
	t.Cleanup(front.Close)

	g := &harness.Node{Name: "distant", API: rig.FreeAddr(t), Gateway: rig.FreeAddr(t), Binary: s.program}
	block := rig.GatewaySettings(g.Gateway, rig.NewUpstream(t).URL, harness.Settings{"match": "POST /{kind}"})
	s.cluster.LaunchGatewayWith(g, block, []string{front.URL}, "--request-timeout=3s")
	rig.WaitReady(t, "http://"+g.API)
	if reply := rig.Charge(g.Gateway, "/first"); reply.Status != http.StatusCreated {
		t.Fatal(reply)
	}

	slow.Store(true)
	input := func(i int) string { return crowdRequest("POST /pay", strconv.Itoa(i), 0) }
	payments := crowd{addr: g.Gateway, clients: 200, input: input}
	s.measure(func() { s.sendCrowd(payments, sameKey) })
	t.Logf("%s: %d connections, peak %d MiB, CPU time %.2f s",
		g.Name, connections.Load(), s.peak(g)>>20, s.cpuTime(g).Seconds())
	if n := connections.Load(); n > int64(200**scale+200) { // Each first try can have one, because it may be a replay.
		t.Errorf("the gateway has opened %d connections", n)
	}
	slow.Store(false)
	if reply, err := rig.Retry(t.Context(), func() rig.Reply { return rig.Charge(g.Gateway, "/last") }); err != nil {
		t.Errorf("after the node has recovered: %s, %v", reply, err)
	}
}
