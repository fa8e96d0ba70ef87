package keys_test

import (
	"bytes"
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster/internal/keys"
	"github.com/onced/onced/cluster/internal/propose"
	"github.com/onced/onced/cluster/watch"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/httpapi"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/logs"
	"github.com/onced/onced/internal/tokens"
)

// serviceCluster is the HTTP API with tokens on a real table. It has virtual time, and no Raft.
type serviceCluster struct {
	t        *testing.T
	services []string
	node     *directNode
	calls    *keys.Calls
	replays  *keys.ReplayCounter
	auth     *httpapi.TokenAuth
	api      http.Handler
}

const operatorToken = "onced_operator"

// tokenOf returns a service's token with the role gateway or client. That of the client belongs to the account ann.
func tokenOf(service, role string) string { return "onced_" + service + "_" + role }

func newServiceCluster(t *testing.T, services ...string) *serviceCluster {
	lines := []string{tokens.Credential{Name: "operator", Tenant: "default", Roles: tokens.RoleOperator}.Line(operatorToken)}
	for _, service := range services {
		gateway := tokens.Credential{Name: "gateway", Tenant: onced.FullTenant(service, "default"), Roles: tokens.RoleGateway}
		gateway.Creates = service != onced.DefaultService
		client := tokens.Credential{Name: "client", Tenant: onced.FullTenant(service, "ann"), Roles: tokens.RoleClient}
		lines = append(lines, gateway.Line(tokenOf(service, "gateway")), client.Line(tokenOf(service, "client")))
	}
	table, err := tokens.Parse([]byte(strings.Join(lines, "\n")))
	if err != nil {
		t.Fatal(err)
	}
	k := new(keys.Calls)
	c := &serviceCluster{t: t, services: services, node: newDirectNode(t, fsm.Version), calls: k, auth: httpapi.NewTokenAuth(table)}
	c.replays = keys.NewReplayCounter(0)
	c.auth.UseCluster(directTokens{c.node})
	c.advance(0)
	c.api = httpapi.New(httpapi.Config{
		Cluster: c.node, Authenticator: c.auth, Routes: k.Routes(), Eraser: eraser{k},
		Keeper: k, Markers: k, History: k, Lookups: k, Guards: k, Searcher: k, Remembered: k,
	})
	for _, service := range services { // The first call creates the service.
		if status, body := c.send(tokenOf(service, "gateway"), "GET", "/v1/whoami", nil); status != http.StatusOK {
			t.Fatalf("creating the service %s: %s", service, body)
		}
	}
	return c
}

// send returns the status and the body of a response. headers has pairs of a name and a value. Empty values are left out.
func (c *serviceCluster) send(token, method, path string, body []byte, headers ...string) (int, string) {
	r := httptest.NewRequest(method, "http://localhost"+path, bytes.NewReader(body))
	r.Header.Set("Content-Type", "application/json")
	r.Header.Set("Authorization", "Bearer "+token)
	for i := 0; i < len(headers); i += 2 {
		if headers[i+1] != "" {
			r.Header.Set(headers[i], headers[i+1])
		}
	}
	w := httptest.NewRecorder()
	c.api.ServeHTTP(w, r)
	if c.node.failure != nil || w.Code == http.StatusInternalServerError {
		c.t.Fatalf("%s %s %s: got %d %s; the node's failure is %v", method, path, body, w.Code, w.Body, c.node.failure)
	}
	return w.Code, w.Body.String()
}

// advance moves the cluster's time, and sweeps all that has expired.
func (c *serviceCluster) advance(d time.Duration) {
	c.node.now += d.Milliseconds()
	c.dropCaches()
	c.submit(&command.Command{Kind: &command.Command_Tick{Tick: &command.Tick{}}})
	c.submit(&command.Command{Kind: &command.Command_Expire{Expire: &command.Expire{Limit: 1000}}})
}

// sweepRoutes removes the routes that nothing needs anymore. Otherwise, the next change of any service's routes would do so.
func (c *serviceCluster) sweepRoutes() {
	meta, change := c.node.table.Meta(), &command.ChangeRoutes{}
	if next, _ := meta.ChangeRoutes(change); next != meta.Routes {
		c.submit(&command.Command{Kind: &command.Command_ChangeRoutes{ChangeRoutes: change}})
	}
}

func (c *serviceCluster) submit(cmd *command.Command) {
	if _, _, err := c.node.Submit(c.t.Context(), cmd, propose.CallerOwner); err != nil {
		c.t.Fatal(err)
	}
}

// dropCaches replaces the calls, whose caches follow the real time.
func (c *serviceCluster) dropCaches() {
	log := slog.New(slog.DiscardHandler)
	*c.calls = keys.New(c.t.Context(), keys.Config{
		Node: c.node, Table: c.node.table, Watchers: watch.New(1), Replays: c.replays,
		Findings: logs.NewFindings(log), Log: log, Wall: func() int64 { return c.node.now },
		CheckResult: func(string, []byte, []byte, time.Time) error { return nil },
	})
}

// directTokens implements admin.APITokens for a directNode.
type directTokens struct{ node *directNode }

func (d directTokens) FindAPIToken(_ context.Context, digest admin.TokenDigest) (*admin.APIToken, error) {
	return d.node.table.Meta().APITokens.Find(digest, onced.Instant(d.node.now)), nil
}

func (d directTokens) ListAPITokens(context.Context) (admin.APITokenList, error) {
	return d.node.table.Meta().APITokens.At(onced.Instant(d.node.now)), nil
}

func (d directTokens) ChangeAPITokens(ctx context.Context, change admin.APITokenChange) (admin.APITokenList, error) {
	if _, _, err := d.node.Submit(ctx, fsm.APITokensCommand(change), propose.CallerOwner); err != nil {
		return admin.APITokenList{}, err
	}
	return d.ListAPITokens(ctx)
}

func (d directTokens) PrivateServices() []string {
	return d.node.table.Meta().APITokens.PrivateServices()
}
