package server

import (
	"crypto/sha1"
	"encoding/base64"
	"fmt"
	"net/url"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/stored"
	"github.com/onced/onced/internal/wire"
)

// This file lists the calls with which one service tries to reach another one.

// tenantNames returns the names by which a call could try to reach the service's data.
func (d *serviceData) tenantNames() []string {
	return []string{"default", d.service + "/default", "/default", stored.NotificationTenant, stored.ClusterTenant}
}

// openEndpoints returns requests for each endpoint that the gateway of a service can use.
func openEndpoints(own, other *serviceData) map[string][]apiRequest {
	response := `"response":{"status":200,"headers":[],"body":"changed"}`
	return map[string][]apiRequest{
		"POST /v1/keys/{key}/reserve": reserveRequests(other),
		"POST /v1/keys/{key}/renew": {
			postRequest("/v1/keys/running/renew", `{"token":%d,"lease":"50m"}`, other.token),
			postRequest("/v1/keys/running/renew", `{"token":%d}`, own.token),
		},
		"POST /v1/keys/{key}/complete": {postRequest("/v1/keys/running/complete", `{"token":%d,%s}`, other.token, response)},
		"POST /v1/keys/{key}/release": {
			postRequest("/v1/keys/running/release", `{"token":%d}`, other.token),
			postRequest("/v1/keys/running/release", `{"owner":%q}`, other.mark),
		},
		"POST /v1/keys/{key}/answer": {postRequest("/v1/keys/running/answer", `{"token":%d,"outcome":"not_executed"}`, other.token)},
		"POST /v1/batch":             batchRequests(other),
		"POST /v1/lookups":           {postRequest("/v1/lookups", `{"name":"find","scope":""}`)},
		"POST /v1/routes":            claimRequests(own, other),
		"POST /v1/reports":           {postRequest("/v1/reports", `{"unmatched":[{"request":"POST /pay","count":1}]}`)},
		"GET /v1/keys/{key}":         getRequests("/v1/keys/done", "/v1/keys/done?stale=true", "/v1/keys/unknown", other.notificationPath()),
		"GET /v1/keys/{key}/history": getRequests("/v1/keys/decided/history", strings.Replace(other.notificationPath(), "?", "/history?", 1)),
		"GET /v1/keys": listRequests(other, "/v1/keys?limit=1000", "/v1/keys?limit=1", "/v1/keys?state=unknown", "/v1/keys?label_value=A-1",
			"/v1/keys?account=default", "/v1/keys?account="+other.mark, "/v1/keys?digest="+onced.ID{Tenant: other.full("default"), Key: "done"}.Digest()),
		"GET /v1/search":        listRequests(other, "/v1/search?id=done", "/v1/search?limit=1&id="+other.mark),
		"GET /v1/redis/markers": listRequests(other, "/v1/redis/markers?limit=1", "/v1/redis/markers?limit=100"),
		"GET /v1/remembered": getRequests("/v1/remembered?id=old-"+other.mark, "/v1/remembered?all_tenants=true&id=old-"+other.mark,
			"/v1/remembered?label_value=old-"+other.mark, "/v1/remembered?all_tenants=true&label_value=old-"+other.mark),
		"GET /v1/routes":       getRequests("/v1/routes"),
		"GET /v1/whoami":       getRequests("/v1/whoami"),
		"GET /v1/cluster":      getRequests("/v1/cluster"),
		"GET /v1/events":       getRequests("/v1/events"),
		"GET /healthz":         getRequests("/healthz"),
		"GET /readyz":          getRequests("/readyz"),
		"GET /problems/":       getRequests("/problems/"),
		"GET /problems/{code}": getRequests("/problems/forbidden"),
		"GET /openapi.yaml":    getRequests("/openapi.yaml"),
	}
}

// closedEndpoints returns requests for each endpoint that must refuse the token of a service.
func closedEndpoints(other *serviceData) map[string][]apiRequest {
	digests := fmt.Sprintf(`{"digests":[%q]}`, other.full(other.route.Digest()))
	remove := func(path string) []apiRequest { return []apiRequest{{method: "DELETE", path: path}} }
	endpoints := map[string][]apiRequest{
		"POST /v1/keys/{key}/resolve":     {postRequest("/v1/keys/unknown/resolve", `{"outcome":"released","reason":"test"}`)},
		"POST /v1/keys/{key}/check":       {postRequest("/v1/keys/done/check", `{"reason":"test"}`)},
		"POST /v1/keys/{key}/allow":       {postRequest("/v1/keys/done/allow", `{"reason":"test"}`)},
		"DELETE /v1/keys/{key}":           remove("/v1/keys/done?reason=test"),
		"DELETE /v1/remembered":           remove("/v1/remembered?all_tenants=true&reason=test&label_value=old-" + other.mark),
		"DELETE /v1/cluster/incident":     remove("/v1/cluster/incident"),
		"DELETE /v1/cluster/members/{id}": remove("/v1/cluster/members/n2"),
		"GET /debug/pprof/{name}":         getRequests("/debug/pprof/goroutine"),
	}
	for path, body := range map[string]string{
		"/v1/redis/markers":   `{"scope":"onced:redis:0","key":"marker","token":1,"outcome":"released","reason":"test"}`,
		"/v1/erase":           `{"all_tenants":true,"label_value":"A-1","reason":"test"}`,
		"/v1/import":          `{"items":[]}`,
		"/v1/routes/accept":   digests,
		"/v1/gap/start":       digests,
		"/v1/gap/end":         `{"all":true}`,
		"/v1/tokens":          fmt.Sprintf(`{"name":"test","roles":["client"],"tenant":%q}`, other.full("default")),
		"/v1/tokens/revoke":   `{"names":["test"]}`,
		"/v1/tokens/confirm":  `{"all":true}`,
		"/v1/cluster/members": `{}`,
	} {
		endpoints["POST "+path] = []apiRequest{postRequest(path, "%s", body)}
	}
	for _, path := range []string{
		"/v1/decisions", "/v1/purge", "/v1/export", "/v1/tokens", "/v1/backup", "/v1/cluster/diagnosis", "/v1/cluster/comparison", "/metrics",
	} {
		endpoints["GET "+path] = getRequests(path)
	}
	return endpoints
}

func getRequests(paths ...string) (requests []apiRequest) {
	for _, path := range paths {
		requests = append(requests, apiRequest{path: path})
	}
	return requests
}

// listRequests adds all_tenants to each path, and cursors that point directly before the other service's data.
func listRequests(other *serviceData, paths ...string) (requests []apiRequest) {
	for _, path := range paths {
		requests = append(requests, getRequests(path, path+"&all_tenants=true")...)
		for _, tenant := range []string{other.full("default"), other.full("a"), stored.NotificationTenant} {
			cursor := "&cursor=" + base64.RawURLEncoding.EncodeToString([]byte("2"+tenant+"\x00\x00a"))
			requests = append(requests, getRequests(path+cursor, path+"&all_tenants=true"+cursor)...)
		}
	}
	return requests
}

// routeNames returns the digests by which a call could try to reach the service's route.
func (d *serviceData) routeNames() []string {
	digest := d.route.Digest()
	return []string{digest, d.service + "/" + digest, "/" + digest}
}

func reserveRequests(other *serviceData) []apiRequest {
	const guard = `"labels":{"order":"A-1"},"once_per":{"label":"order","name":"pay","across_accounts":true}`
	return []apiRequest{
		postRequest("/v1/keys/done/reserve", `{"fingerprint":""}`),
		postRequest("/v1/keys/unknown/reserve", `{"fingerprint":""}`),
		postRequest("/v1/keys/guarded/reserve", `{"fingerprint":"",%s}`, guard),
		postRequest("/v1/keys/observed/reserve", `{"fingerprint":"","observe_guards":true,%s}`, guard),
		postRequest("/v1/keys/paid/reserve", `{"fingerprint":"","timeout":"1s","pays":{"order":"A-1"}}`),
		postRequest("/v1/keys/step/reserve?scope="+url.QueryEscape(onced.StepScope),
			`{"fingerprint":"","step":{"name":"charge","key":"running","scope":"","token":%d}}`, other.token),
		postRequest(strings.Replace(other.notificationPath(), "?", "/reserve?", 1), `{"fingerprint":""}`),
		postRequest("/v1/keys/note/reserve?scope="+url.QueryEscape(stored.InternalScope), `{"fingerprint":""}`),
	}
}

// routedRequests returns reserves with the digest of the other service's route. Their lease would extend the life of that route.
func routedRequests(other *serviceData) (requests []apiRequest) {
	for i, digest := range other.routeNames() {
		key := fmt.Sprintf("routed-%s-%d", other.route.Service, i)
		r := postRequest("/v1/keys/"+key+"/reserve", `{"fingerprint":"","lease":"2h"}`)
		r.headers = map[string]string{wire.RouteHeader: digest}
		requests = append(requests, r,
			postRequest("/v1/batch", `{"operations":[{"op":"reserve","key":"batch-%s","fingerprint":"","lease":"3h","route_digest":%q}]}`, key, digest))
	}
	return requests
}

func batchRequests(other *serviceData) (requests []apiRequest) {
	for _, tenant := range other.tenantNames() {
		operations := []string{
			`"op":"reserve","key":"done","fingerprint":""`,
			fmt.Sprintf(`"op":"reserve","key":%q,"scope":%q,"fingerprint":""`, other.notification, stored.InternalScope),
			fmt.Sprintf(`"op":"renew","key":"running","token":%d,"lease":"40m"`, other.token),
			fmt.Sprintf(`"op":"complete","key":"running","token":%d,"outcome":"unknown"`, other.token),
			fmt.Sprintf(`"op":"release","key":"running","token":%d`, other.token),
		}
		for _, operation := range operations {
			requests = append(requests, postRequest("/v1/batch", `{"operations":[{"tenant":%q,%s}]}`, tenant, operation))
		}
	}
	return requests
}

func claimRequests(own, other *serviceData) (requests []apiRequest) {
	for _, gateway := range []string{own.route.Service, other.route.Service, ""} {
		route := own.route
		route.Service = gateway
		requests = append(requests, claimRequest(routelist.RouteClaim{Route: route}))
		for _, digest := range other.routeNames() {
			requests = append(requests, claimRequest(routelist.RouteClaim{Route: route, Replaces: []string{digest}}))
		}
		route.Private = other.service
		requests = append(requests, claimRequest(routelist.RouteClaim{Route: route}))
	}
	return requests
}

// redisCommands returns calls of each Redis command. Those that read come before those that would destroy the evidence.
func redisCommands(other *serviceData, token string) [][]string {
	const script = `if redis.call("get",KEYS[1]) == ARGV[1] then return redis.call("del",KEYS[1]) else return 0 end`
	marker := "marker-" + other.mark
	commands := [][]string{
		{"eval", script, "1", "value", other.mark},
		{"script", "load", script},
		{"evalsha", fmt.Sprintf("%x", sha1.Sum([]byte(script))), "1", marker, "running " + other.mark},
	}
	for _, line := range []string{
		"get value", "mget value " + marker, "exists value", "ttl value", "pttl value",
		"client getname", "client list", "command", "info", "echo hello", "ping", "select 0",
		"auth " + token, "hello 2 auth default " + token,
		"expire value 5000", "pexpire value 6000000", "persist value",
		"set value changed get", "setex value 100 changed", "psetex value 100000 changed", "setnx new changed",
		"getdel value", "del value " + marker, "unlink value " + marker, "quit",
	} {
		commands = append(commands, strings.Fields(line))
	}
	return commands
}
