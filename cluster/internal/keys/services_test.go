package keys_test

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/httpapi"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/wire"
	"github.com/onced/onced/lab/seeds"
)

var serviceNames = []string{onced.DefaultService, "billing", "bill"} // One name is a prefix of another.

// requiredOutcomes must occur in each service. Otherwise, the calls would be too tame to show a difference.
var requiredOutcomes = []string{
	"reserve reserved", "reserve replayed", "reserve lookup", "reserve idempotency_conflict", "reserve request_in_progress",
	"reserve outcome_unknown", "reserve key_expired", "reserve route_changed", "reserve forbidden",
	"reserve guard_in_progress", "reserve guard_outcome_unknown", "reserve guard_already_done",
	"complete ok", "complete stale_token", "release ok", "renew ok", "batch ok", "get ok", "get key_not_found", "history ok",
	"order question", "order reserved", "step reserved", "step replayed", "lookup question", "answer ok",
	"resume question", "resume reserved", "claim ok", "routes ok",
	"list found", "list paged", "list by label", "list by account", "list by digest", "search found", "markers found",
	"remembered found", "value read", "value kept",
	"resolve ok", "forget ok", "allow ok", "erase ok", "decisions found", "accept ok", "gap start ok", "gap end ok",
}

// TestServicesMatchSeparateClusters runs the random calls of three services twice: on one cluster, and on a cluster for each.
// The services use equal names. Each must get the same results in both places (spec §3.22).
func TestServicesMatchSeparateClusters(t *testing.T) {
	const seedCount = 5
	outcomes, finished := map[string]int{}, 0
	for seed := range seeds.All(t, seedCount) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			compareServices(t, uint64(seed), outcomes)
			finished++
		})
	}
	if finished < seedCount {
		return
	}
	for _, outcome := range requiredOutcomes {
		var counts []int
		for _, service := range serviceNames {
			counts = append(counts, outcomes[service+" "+outcome])
		}
		t.Log(outcome, counts)
		if slices.Contains(counts, 0) {
			t.Errorf("the outcome %q did not occur in every service: %v", outcome, counts)
		}
	}
}

func compareServices(t *testing.T, seed uint64, outcomes map[string]int) {
	shared := newServiceCluster(t, serviceNames...)
	clusters := []*serviceCluster{shared}
	var together, alone []*program
	for i, service := range serviceNames {
		own := newServiceCluster(t, onced.DefaultService)
		clusters = append(clusters, own)
		programSeed := seed<<8 | uint64(i)
		together = append(together, newProgram(shared, service, "gateway-"+service, programSeed, outcomes))
		alone = append(alone, newProgram(own, onced.DefaultService, "gateway-"+service, programSeed, map[string]int{}))
	}
	random := rand.New(rand.NewPCG(seed, 1))
	for range 900 {
		if random.IntN(25) == 0 {
			pause := oneOf(random, time.Second, 10*time.Second, 10*time.Second, 10*time.Second, 3*time.Minute, 50*time.Hour)
			for _, c := range clusters {
				c.advance(pause)
			}
		}
		i := random.IntN(len(serviceNames))
		got, want := together[i].act(), alone[i].act()
		if got != want {
			earlier := together[i].transcript
			t.Fatalf("after these calls of %s:\n%s\n\nthe shared cluster has:\n%s\n\nbut a cluster of its own has:\n%s",
				serviceNames[i], strings.Join(earlier[max(0, len(earlier)-20):len(earlier)-1], "\n"), got, want)
		}
	}
}

// TestRefusalHasNoServicePrefix checks that a confined token receives names without the prefix in errors too.
func TestRefusalHasNoServicePrefix(t *testing.T) {
	c := newServiceCluster(t, serviceNames...)
	status, text := c.send(tokenOf("billing", "client"), "GET", "/v1/keys/a", nil, httpapi.TenantHeader, "bob")
	if status != http.StatusForbidden {
		t.Fatalf("got %d %s, want a refusal", status, text)
	}
	if strings.Contains(text, "billing/") {
		t.Errorf("the refusal names the full tenant: %s", text)
	}
}

// TestServiceListsItsAllowedMemories checks that the decisions of a service include one that was made for all its tenants.
func TestServiceListsItsAllowedMemories(t *testing.T) {
	c := newServiceCluster(t, serviceNames...)
	send := func(token, method, path, body string) string {
		t.Helper()
		status, text := c.send(token, method, path, []byte(body), wire.ServiceHeader, "billing")
		if status >= 300 {
			t.Fatalf("%s %s: got %d %s", method, path, status, text)
		}
		return text
	}
	gateway := tokenOf("billing", "gateway")
	text := send(gateway, "POST", "/v1/keys/a/reserve", `{"fingerprint":"","labels":{"order":"A-1"},"once_per":{"label":"order","name":"pay"}}`)
	result, err := wire.DecodeReserveResult([]byte(text), onced.ID{Key: "a"})
	if err != nil {
		t.Fatal(err)
	}
	done := onced.CompleteRequest{Token: result.Record.Token, Response: &onced.Response{Status: http.StatusOK}}
	send(gateway, "POST", "/v1/keys/a/complete", string(wire.EncodeComplete(done)))
	c.advance(50 * time.Hour)
	if text := send(operatorToken, "DELETE", "/v1/remembered?all_tenants=true&label_value=A-1&reason=refunded", ""); !strings.Contains(text, "guard_digest") {
		t.Fatalf("nothing was allowed: %s", text)
	}
	if text := send(operatorToken, "GET", "/v1/decisions?all_tenants=true", ""); !strings.Contains(text, "refunded") {
		t.Errorf("the decision is missing: %s", text)
	}
}

// TestReserveCannotUseRouteOfAnotherService names the route of a private service by its full digest.
func TestReserveCannotUseRouteOfAnotherService(t *testing.T) {
	for _, service := range []string{onced.DefaultService, "bill"} {
		t.Run(service, func(t *testing.T) {
			c := newServiceCluster(t, serviceNames...)
			owner, route := tokenOf("billing", "gateway"), payRoute("shop", "x")
			claims := wire.Claims{Routes: []routelist.RouteClaim{{Route: route, Purpose: routelist.ClaimUse}}}
			status, before := c.send(owner, "POST", "/v1/routes", wire.EncodePlain(claims))
			if status != http.StatusOK {
				t.Fatalf("claim: got %d %s", status, before)
			}
			status, text := c.send(tokenOf(service, "gateway"), "POST", "/v1/keys/a/reserve", []byte(`{"fingerprint":""}`),
				wire.RouteHeader, "billing/"+route.Digest())
			_, after := c.send(owner, "GET", "/v1/routes", nil)
			if status < 400 || after != before {
				t.Errorf("got %d %s\nand the routes of billing changed from %s\nto %s", status, text, before, after)
			}
		})
	}
}

// TestGatewayCannotMoveToAnotherService checks the one intended difference from separate clusters.
func TestGatewayCannotMoveToAnotherService(t *testing.T) {
	for _, name := range []string{"shop", ""} { // The digest identifies a gateway without a name.
		for i, home := range serviceNames {
			t.Run(fmt.Sprintf("%q of %s", name, home), func(t *testing.T) {
				c := newServiceCluster(t, serviceNames...)
				other := serviceNames[(i+1)%len(serviceNames)]
				wantClaim := func(service, name string, want int) {
					t.Helper()
					claim := routelist.RouteClaim{Route: payRoute(name, "x"), Purpose: routelist.ClaimUse}
					body := wire.EncodePlain(wire.Claims{Routes: []routelist.RouteClaim{claim}})
					if status, text := c.send(tokenOf(service, "gateway"), "POST", "/v1/routes", body); status != want {
						t.Fatalf("the claim of %q in %s: got %d %s, want %d", name, service, status, text, want)
					}
				}
				wantClaim(home, name, http.StatusOK)
				route := payRoute(name, "x")
				body := wire.EncodeReserve(onced.ReserveRequest{Service: name, Route: route.Match, Lease: time.Second, OnLapse: onced.Retry})
				status, text := c.send(tokenOf(home, "gateway"), "POST", "/v1/keys/a/reserve", body, wire.RouteHeader, route.Digest())
				if status != http.StatusCreated {
					t.Fatalf("reserve: got %d %s", status, text)
				}

				wantClaim(other, name, http.StatusForbidden)
				wantClaim(other, "another", http.StatusOK)
				wantClaim(home, name, http.StatusOK)
				c.advance(50 * time.Hour)
				wantClaim(other, name, http.StatusOK)
			})
		}
	}
}
