//go:build e2e && linux

package frameworks

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/internal/harness"
)

// These limits allow for a busy machine. Many orders wait for them at the same time, so they cost little.
const (
	payTimeout = 10 * time.Second // also in each shop
	payLease   = 6                // seconds; shorter, so that it cannot hide a missing wait for the timeout
)

// payers are the places that can have the option pays. The shop for Go also runs behind the gateway.
var payers = []framework{
	{name: "gateway", runtime: "go"},
	{name: "nethttp", runtime: "go"},
	{name: "express", runtime: "node", args: []string{"services/node/pays.cjs"}},
	{name: "hono", runtime: "node", args: []string{"services/node/pays-hono.cjs"}},
	{name: "fastapi", runtime: "python3", args: []string{"services/python/pays_fastapi.py"}},
	{name: "django", runtime: "python3", args: []string{"services/python/pays_django.py"}},
}

var goShop = sync.OnceValues(func() (string, error) {
	path := filepath.Join(scratch, "gopays")
	return path, run(".", "go", "build", "-buildvcs=false", "-o", path, "./services/gopays")
})

// payRoute has the options of the route POST /NAME/{shop}/{order}.
type payRoute struct {
	Pays      bool   `json:"pays"`
	Proof     bool   `json:"proof"`
	ByShop    bool   `json:"byShop"` // The order has two parts.
	Steps     bool   `json:"steps"`
	OncePer   bool   `json:"oncePer"`
	Mode      string `json:"mode"`
	Retention int    `json:"retention"` // in seconds

	LookupName string `json:"lookupName"` // of pays; a gateway needs none
}

type payRoutes map[string]payRoute

var withProof = payRoute{Pays: true, Proof: true}

func (r payRoute) withDefaults() payRoute {
	r.Mode, r.Retention = cmp.Or(r.Mode, "protect"), cmp.Or(r.Retention, 3600)
	return r
}

// forGateway returns the same route in the settings of a gateway.
func (r payRoute) forGateway(name string) harness.Settings {
	s := harness.Settings{
		"match": "POST /" + name + "/{shop}/{order}", "mode": r.Mode, "retention": fmt.Sprint(r.Retention, "s"),
		"timeout": payTimeout.String(), "lease": fmt.Sprint(payLease, "s"),
	}
	switch {
	case r.ByShop:
		s["pays"] = harness.Settings{"order": []string{"path:shop", "path:order"}, "lookup": "GET /status/{shop}/{order}", "proof": r.Proof}
	case r.Pays:
		s["pays"] = harness.Settings{"order": "path:order", "lookup": "GET /status/{order}", "proof": r.Proof}
	}
	if r.OncePer {
		s["labels"], s["once_per"] = harness.Settings{"order": "path:order"}, harness.Settings{"label": "order", "name": "payment"}
	}
	return s
}

// site is a shop, with or without a gateway.
type site struct {
	payer   framework
	bank    *bank
	cluster *harness.Cluster
	front   *service // has pays, and gets the requests
	shop    *service // runs the handler; without a gateway, it is also the front
}

// starting limits how many shops start at the same time, so that they do not starve the running ones.
var starting = make(chan struct{}, runtime.GOMAXPROCS(0))

// deploy returns the site with new processes.
func (s site) deploy(t *testing.T, routes payRoutes) site {
	t.Helper()
	starting <- struct{}{}
	defer func() { <-starting }()
	f, own := s.payer, payRoutes{}
	for name, r := range routes {
		if f.name != "gateway" {
			own[name] = r.withDefaults()
		} else if r.Steps {
			own[name] = payRoute{Steps: true}.withDefaults()
		}
	}
	text, err := json.Marshal(own)
	must(t, err)
	if f.runtime == "go" {
		f.program, err = goShop()
		must(t, err)
	}
	s.shop = f.start(t, &s.bank.provider, options{nodes: s.nodes(), lease: payLease, env: []string{"ROUTES=" + string(text)}})
	if s.front = s.shop; f.name == "gateway" {
		s.shop.framework.name = "the shop behind the gateway"
		s.front = s.startGateway(t, routes)
	}
	return s
}

func (s site) nodes() string { return strings.Join(s.cluster.URLs(), ",") }

// startGateway starts a gateway in front of the shop.
func (s site) startGateway(t *testing.T, routes payRoutes) *service {
	t.Helper()
	path, err := binary()
	must(t, err)
	addr, err := harness.FreeAddr()
	must(t, err)
	api, err := harness.FreeAddr()
	must(t, err)
	var list []harness.Settings
	for name, r := range routes {
		list = append(list, r.withDefaults().forGateway(name))
	}
	text, err := json.Marshal(harness.Settings{"nodes": s.nodes(), "http_addr": api, "gateway": harness.Settings{
		"service": "shop", "addr": addr, "upstream": "http://" + s.shop.addr, "account": "header:X-Account", "routes": list,
	}})
	must(t, err)
	file := filepath.Join(t.TempDir(), "gateway")
	must(t, os.WriteFile(file+".yaml", text, 0o600))
	g := &service{framework: framework{name: "the gateway"}, addr: addr}
	g.Args, g.Log = []string{path, "gateway", "--config", file + ".yaml"}, file+".log"
	g.launch(t)
	eventually(t, func() error { return (&harness.Node{API: api}).Get(t.Context(), "/readyz", nil) })
	return g
}

// click is a request to pay an order.
type click struct {
	route   string // "" = pay; with "job", the shop calls once
	account string // "" = alice
	steps   string // the actions that run as steps, separated by spaces
	do      string // the last action; "" = charge
}

// send sends a click once. order is its name at the bank: NUMBER, or SHOP/NUMBER.
func (s site) send(ctx context.Context, order, key string, c click) reply {
	query := url.Values{"ledger": {order}, "key": {key}, "steps": {c.steps}, "do": {cmp.Or(c.do, "charge")}}
	if !strings.Contains(order, "/") {
		order = "main/" + order
	}
	if c.route == "job" {
		s.front = s.shop
	}
	path := "/" + cmp.Or(c.route, "pay") + "/" + order + "?" + query.Encode()
	r := request{path: path, account: nobody}.build(ctx, s.front.addr, key)
	r.Header.Set("X-Account", cmp.Or(c.account, "alice"))
	return do(r)
}

// The refusals of a payment, as reply.summary returns them.
const (
	alreadyDone  = "409 guard_already_done stop"
	orderBusy    = "409 guard_in_progress same_key"
	orderUnknown = "409 guard_outcome_unknown same_key"
	keyBusy      = "409 request_in_progress same_key"
	keyUnknown   = "409 outcome_unknown same_key"
	unavailable  = "503 unavailable same_key"
)

// summary returns the status of a reply, and the code and the advice if it has them.
func (r reply) summary() string {
	if r.err != nil {
		return "no response"
	}
	return strings.TrimSpace(fmt.Sprint(r.status, " ", r.fields.Code, " ", r.fields.Retry))
}

func (r reply) isReceipt(key string) bool {
	return r.err == nil && r.status == http.StatusCreated && r.fields.Charge == key
}

// records returns the matching records of all tenants.
func (s site) records(t *testing.T, r onced.ListRequest) (all []onced.Record) {
	t.Helper()
	keeper, err := client.New(client.Config{Nodes: s.cluster.URLs()})
	must(t, err)
	defer keeper.Close(t.Context())
	for r.AllTenants = true; ; {
		page, err := keeper.List(t.Context(), r)
		must(t, err)
		if all, r.Cursor = append(all, page.Records...), page.NextCursor; r.Cursor == "" {
			return all
		}
	}
}

// backUp returns the path of a new backup of the cluster.
func (s site) backUp(t *testing.T) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "backup")
	runOnced(t, "backup", "--nodes", s.nodes(), file)
	return file
}

// restore kills all nodes, deletes their data, and restores a backup as docs/backup.md says.
func (s site) restore(t *testing.T, backup string) {
	t.Helper()
	s.cluster.Kill()
	for i, n := range s.cluster.Nodes {
		must(t, os.RemoveAll(n.Data))
		if i == 0 {
			runOnced(t, "restore", "--data-dir", n.Data, "--node-id", n.Name, backup)
		} else {
			n.Settings["replace"] = n.Name
		}
		s.startNode(t, n)
		delete(n.Settings, "replace")
	}
}

func (s site) startNode(t *testing.T, n *harness.Node) {
	t.Helper()
	must(t, n.Start())
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	must(t, s.cluster.WaitReady(ctx, n))
}
