//go:build e2e

package rig

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"syscall"
	"testing"

	"github.com/onced/onced/internal/tokens"
)

// Operator runs commands with a token for all tenants.
type Operator struct {
	Node    *Process
	Restart func()
	Token   string
	Gateway string // a token that cannot settle keys
}

// NewOperator starts a node that requires tokens.
func NewOperator(t *testing.T) *Operator {
	t.Helper()
	token, line := NewToken(t, "ops", tokens.RoleOperator)
	gateway, gatewayLine := NewToken(t, "edge", tokens.RoleGateway)
	o := &Operator{Token: token, Gateway: gateway}
	env, args := []string{"ONCED_CLUSTER_ADDR=" + FreeAddr(t)}, []string{"--tokens-file", WriteFile(t, line+gatewayLine), "--data-dir", t.TempDir()}
	o.Node = StartNode(t, env, args...)
	o.Restart = func() {
		o.Node.Signal(t, syscall.SIGTERM)
		o.Node.Exit(t)
		o.Node = StartNode(t, env, args...)
	}
	return o
}

// Env returns the variables with which a command reaches the node.
func (o *Operator) Env() []string {
	return []string{"ONCED_NODES=" + o.Node.API, "ONCED_TOKEN=" + o.Token}
}

// Batch sends operations for a tenant and returns the tokens in the results.
func (o *Operator) Batch(t *testing.T, tenant string, operations []string) (fencing []uint64) {
	t.Helper()
	r, err := http.NewRequest("POST", o.Node.API+"/v1/batch", strings.NewReader(`{"operations":[`+strings.Join(operations, ",")+`]}`))
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("Authorization", "Bearer "+o.Token)
	r.Header.Set("Onced-Tenant", tenant)
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	var body struct {
		Results []struct {
			Status int
			Token  uint64
		}
	}
	if err := json.NewDecoder(response.Body).Decode(&body); err != nil || len(body.Results) != len(operations) {
		t.Fatalf("status %d, %d results, %v", response.StatusCode, len(body.Results), err)
	}
	for _, result := range body.Results {
		if result.Status >= 300 {
			t.Fatalf("an operation failed with status %d", result.Status)
		}
		fencing = append(fencing, result.Token)
	}
	return fencing
}

// LeaveUnknown creates unknown records for the keys order-0, order-1, and so on.
func (o *Operator) LeaveUnknown(t *testing.T, tenant, scope, route string, keys int) {
	t.Helper()
	var reserves, completes []string
	for i := range keys {
		reserves = append(reserves, fmt.Sprintf(`{"op":"reserve","scope":%q,"key":"order-%d","fingerprint":"f","route":%q}`, scope, i, route))
	}
	for i, token := range o.Batch(t, tenant, reserves) {
		completes = append(completes, fmt.Sprintf(`{"op":"complete","scope":%q,"key":"order-%d","token":%d,"outcome":"unknown","reason":"the service did not respond"}`, scope, i, token))
	}
	o.Batch(t, tenant, completes)
}

// Run runs a command that must succeed, and returns its output.
func (o *Operator) Run(t *testing.T, args ...string) string {
	t.Helper()
	stdout, stderr, code := Invoke(t, o.Env(), args...)
	if code != ExitDone {
		t.Fatalf("%v: exit code %d, %s", args, code, stderr)
	}
	return stdout
}
