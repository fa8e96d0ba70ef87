//go:build e2e && linux

package releases

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
)

// This file records what release 1.2.0 adds, including feature level 12.

// startGap starts the gap of a route, as an operator does after requests have bypassed the cluster.
func (r *recorder) startGap() {
	routes := r.routes()
	i := slices.IndexFunc(routes, func(route object) bool { return route["match"] == "POST /bypassed" })
	if i < 0 {
		r.Fatalf("the routes %s lack POST /bypassed", encode(routes))
	}
	r.operate("gap", "start", routes[i]["digest"].(string), "--yes")

	// The cluster has never seen this key, so only a lookup in the gap keeps its retry from running.
	bypassed := orderAt("/bypassed").with("Idempotency-Key: bypassed")
	r.Exchanges = append(r.Exchanges, exchange{"gap", bypassed, isFound, r.sendTo(r.service.addr, bypassed)})
}

// replaceToken creates a token in the cluster that takes over the default tenant of a token in the file.
func (r *recorder) replaceToken() {
	out := r.operate("token", "create", "--name", "successor", "--role", "gateway", "--default-tenant", "acme")
	token, _, _ := strings.Cut(out, "\n")

	// In any other tenant, this retry would get a new reservation instead of the response from useAPI.
	retry := r.api("gateway", "", "POST "+keyPath("", "completed", "/reserve"), `{"fingerprint":"v1"}`)
	retry = retry.with("Authorization: Bearer " + token)
	if got := r.call(retry); got["replayed"] != true {
		r.Fatalf("the new token does not find the key of the old one: %s", encode(got))
	}
	r.keep("token", retry)
}

// respondLate lets the service respond after the gateway has reported a timeout.
func (r *recorder) respondLate() {
	req := orderAt("/late").with("Idempotency-Key: late", "X-Then: late")
	first := r.sendFirst(req)
	close(r.service.timedOut)
	if first.Status != http.StatusGatewayTimeout {
		r.Fatalf("%s got %s, want a timeout", req, first)
	}
	eventually(r.T, func() error {
		if got := r.send(req); got.Status != http.StatusCreated {
			return fmt.Errorf("the late response is not stored: %s", got)
		}
		return nil
	})
	r.keep("late-response", req)
}
