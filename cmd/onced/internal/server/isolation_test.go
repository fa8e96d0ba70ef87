package server

import (
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/onced/onced/httpapi"
	"github.com/onced/onced/internal/wire"
)

// TestServicesAreIsolated calls every endpoint and every Redis command with the tokens of one service. No response may contain
// anything of another service, and no call may change its data (spec §3.22).
func TestServicesAreIsolated(t *testing.T) {
	n := startSharedNode(t)
	var all []*serviceData
	for _, service := range sharedServices {
		all = append(all, n.fill(t, service))
	}
	for _, d := range all {
		n.awaitData(t, d)
	}
	for i, own := range all[:2] { // the default service and a private one
		for _, role := range []string{"client", "gateway"} {
			c := &confinedCaller{node: n, own: own, others: slices.Delete(slices.Clone(all), i, i+1), role: role}
			c.token = serviceToken(own.service, role)
			t.Run(own.service+" "+role, func(t *testing.T) {
				c.snapshot = c.takeSnapshot(t)
				for _, endpoint := range n.endpoints(t) {
					t.Run(endpoint, func(t *testing.T) { c.tryEndpoint(t, endpoint) })
				}
				for _, command := range n.redisCommandNames(t) {
					t.Run("Redis "+command, func(t *testing.T) { c.tryRedisCommand(t, command) })
				}
				t.Run("route digests", c.tryRouteDigests)
			})
		}
	}
}

// endpoints returns the method and the path of each one. TestOpenAPIRoutes in httpapi keeps that document complete.
func (n *sharedNode) endpoints(t *testing.T) (endpoints []string) {
	var document struct{ Paths map[string]map[string]any }
	if err := yaml.Unmarshal([]byte(n.mustCall(t, "", apiRequest{path: "/openapi.yaml"})), &document); err != nil {
		t.Fatal(err)
	}
	for path, item := range document.Paths {
		for method := range item {
			if !slices.Contains([]string{"parameters", "summary", "description", "servers"}, method) {
				endpoints = append(endpoints, strings.ToUpper(method)+" "+path)
			}
		}
	}
	if len(endpoints) == 0 {
		t.Fatal("openapi.yaml has no endpoints")
	}
	slices.Sort(endpoints)
	return endpoints
}

// redisCommandNames returns the names in the server's table of commands.
func (n *sharedNode) redisCommandNames(t *testing.T) (names []string) {
	for _, command := range n.redisSession(t, []string{"AUTH", operatorToken}, []string{"COMMAND"})[1].([]any) {
		names = append(names, command.([]any)[0].(string))
	}
	slices.Sort(names)
	return names
}

// confinedCaller makes calls with one token of a service.
type confinedCaller struct {
	node        *sharedNode
	own         *serviceData
	others      []*serviceData
	role, token string
	snapshot    []string // of the others, after the previous endpoint or command
}

func (c *confinedCaller) tryEndpoint(t *testing.T, endpoint string) {
	defer c.checkUnchanged(t)
	passed := false // a request has passed the checks of its token and its form
	for _, other := range c.others {
		open, closed := openEndpoints(c.own, other)[endpoint], closedEndpoints(other)[endpoint]
		if open == nil && closed == nil {
			t.Fatal("the endpoint is not covered; add requests to openEndpoints or closedEndpoints")
		}
		for _, r := range withOtherNames(slices.Concat(open, closed), other) {
			response := c.node.call(t, c.token, r)
			switch status := response.status; {
			case status >= 500, closed != nil && status != http.StatusForbidden && r.headers == nil:
				t.Fatalf("%v: got %d %.300s", r, status, response.body)
			case closed != nil && status != http.StatusForbidden && status != http.StatusBadRequest:
				t.Fatalf("%v: got %d %.300s, want a refusal", r, status, response.body)
			case closed != nil, status < 300, status == http.StatusConflict:
				passed = true
			}
			if !isStaticPage(endpoint) {
				c.checkResponse(t, describeRequest(r), fmt.Sprint(response.header, response.body))
			} else if anonymous := c.node.call(t, "", r); anonymous.body != response.body || strings.Contains(response.body, other.mark) {
				t.Fatalf("%v: the page depends on the token or on the data", r)
			}
		}
	}
	if !passed && c.role == "gateway" {
		t.Error("all requests were refused or invalid, so they have tested nothing")
	}
}

// isStaticPage reports whether an endpoint serves documentation, whose examples can have the name of any service.
func isStaticPage(endpoint string) bool {
	return endpoint == "GET /openapi.yaml" || strings.HasPrefix(endpoint, "GET /problems/")
}

// withOtherNames returns each request as it is, and with each header that could lead to the other service.
func withOtherNames(requests []apiRequest, other *serviceData) (result []apiRequest) {
	variants := []map[string]string{{wire.ServiceHeader: other.service}, {wire.ServiceHeader: wire.AllServices}}
	for _, tenant := range other.tenantNames()[1:] {
		variants = append(variants, tenantHeader(tenant))
	}
	variants = append(variants, map[string]string{wire.ServiceHeader: other.service, httpapi.TenantHeader: other.full("default")})
	for _, r := range requests {
		for _, headers := range variants {
			variant := r
			variant.headers = maps.Clone(headers)
			maps.Copy(variant.headers, r.headers)
			result = append(result, variant)
		}
	}
	return append(result, requests...)
}

func (c *confinedCaller) tryRouteDigests(t *testing.T) {
	for _, other := range c.others {
		for _, r := range routedRequests(other) {
			response := c.node.call(t, c.token, r)
			c.checkResponse(t, describeRequest(r), fmt.Sprint(response.header, response.body))
		}
	}
	c.checkUnchanged(t)
}

func describeRequest(r apiRequest) string {
	r.path, _ = url.PathUnescape(r.path)
	return fmt.Sprint(r)
}

func (c *confinedCaller) tryRedisCommand(t *testing.T, name string) {
	defer c.checkUnchanged(t)
	passed := false
	for _, other := range c.others {
		for _, command := range redisCommands(other, c.token) {
			if command[0] != name {
				continue
			}
			for _, user := range append(other.tenantNames(), "default") {
				for _, login := range [][]string{{"AUTH", user, c.token}, {"HELLO", "2", "AUTH", user, c.token}} {
					replies := c.node.redisSession(t, login, command)
					c.checkResponse(t, fmt.Sprint(login, command), fmt.Sprint(replies))
					passed = passed || !strings.HasPrefix(fmt.Sprint(replies[1]), "-")
				}
			}
		}
	}
	if !passed {
		t.Error("the command is not covered; add a valid call to redisCommands")
	}
}

func (c *confinedCaller) checkResponse(t *testing.T, request, response string) {
	t.Helper()
	for _, other := range c.others {
		if leak := other.findLeak(request, response); leak != "" {
			t.Fatalf("%s: the response contains %q of the service %s: %.1500s", request, leak, other.service, response)
		}
	}
}

func (c *confinedCaller) takeSnapshot(t *testing.T) (parts []string) {
	for _, other := range c.others {
		parts = append(parts, c.node.snapshot(t, other)...)
	}
	return parts
}

func (c *confinedCaller) checkUnchanged(t *testing.T) {
	t.Helper()
	before := c.snapshot
	c.snapshot = c.takeSnapshot(t)
	for _, part := range before {
		if !slices.Contains(c.snapshot, part) {
			t.Errorf("data of another service has changed from %.2000s", part)
		}
	}
	for _, part := range c.snapshot {
		if !slices.Contains(before, part) {
			t.Errorf("data of another service has changed to %.2000s", part)
		}
	}
}
