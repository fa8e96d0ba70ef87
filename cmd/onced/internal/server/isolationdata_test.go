package server

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/httpapi"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/stored"
	"github.com/onced/onced/internal/wire"
)

// markOf returns the text that is in all data of a service. It does not contain the name of the service.
func markOf(service string) string {
	return fmt.Sprint("secret", slices.Index(sharedServices, service), "x")
}

// serviceData describes what a service has stored. All services have the same tenant and keys, with marked content.
type serviceData struct {
	service, mark string
	token         onced.Token // of the key "running"
	route         routelist.Route
	guardDigest   string // of its remembered guard
	notification  string // the key of one about this service
}

// full returns the name by which operators know a tenant or a digest of the service.
func (d *serviceData) full(name string) string { return onced.FullTenant(d.service, name) }

func tenantHeader(tenant string) map[string]string {
	return map[string]string{httpapi.TenantHeader: tenant}
}

func postRequest(path, format string, args ...any) apiRequest {
	return apiRequest{method: "POST", path: path, body: fmt.Sprintf(format, args...)}
}

func claimRequest(claim routelist.RouteClaim) apiRequest {
	claim.Purpose = routelist.ClaimUse
	return postRequest("/v1/routes", "%s", wire.EncodePlain(wire.Claims{Routes: []routelist.RouteClaim{claim}}))
}

// fill stores data of every kind for a service.
func (n *sharedNode) fill(t *testing.T, service string) *serviceData {
	mark, gateway := markOf(service), serviceToken(service, "gateway")
	d := &serviceData{service: service, mark: mark, route: routelist.Route{
		Service: fmt.Sprint("gateway", slices.Index(sharedServices, service)), Name: "POST /pay", Match: "POST /" + mark,
		RetentionMs: 3_600_000, LeaseMs: 1000, TimeoutMs: 1000,
		Settings: []routelist.RouteSetting{{Name: "account", Value: mark}},
	}}
	n.mustCall(t, gateway, claimRequest(routelist.RouteClaim{Route: d.route}))

	// store reserves a key with more fields, and completes it with an outcome unless that is "". MARK stands for the mark.
	store := func(tenant, key, fields, outcome string) onced.Token {
		send := func(call, body string) string {
			r := postRequest("/v1/keys/"+key+"/"+call, "%s", strings.ReplaceAll(body, "MARK", mark))
			r.headers = tenantHeader(tenant)
			if key == "running" { // Other keys would keep the route live for longer than those of routedRequests.
				r.headers[wire.RouteHeader] = d.route.Digest()
			}
			return n.mustCall(t, gateway, r)
		}
		var reserved struct{ Token onced.Token }
		decodeJSON(t, send("reserve", `{"fingerprint":"MARK","owner":"MARK","route":"POST /MARK","request":"POST /MARK",`+fields+`}`), &reserved)
		if outcome != "" {
			send("complete", fmt.Sprintf(`{"token":%d,%s}`, reserved.Token, outcome))
		}
		return reserved.Token
	}
	const (
		done    = `"response":{"status":200,"headers":[],"body":"MARK"}`
		unknown = `"outcome":"unknown","reason":"MARK"`
		guard   = `"once_per":{"label":"order","name":"pay","across_accounts":true}`
	)
	d.token = store("default", "running", `"lease":"1h"`, "")
	store("default", "done", `"labels":{"order":"A-1"},`+guard, done)
	store("default", "unknown", `"lease":"1h"`, unknown)
	store("default", "decided", `"lease":"1h"`, unknown)
	store("default", "lookup", `"timeout":"1ms","lookup":{"name":"find","account":"MARK"}`, unknown)
	store(mark, mark, `"labels":{"order":"A-1"}`, done)

	// This record ends in a moment, and its retention is long enough for the cluster to remember it.
	now := onced.InstantOf(time.Now())
	old := admin.Item{
		ID: onced.ID{Tenant: d.full("default"), Key: onced.Key("old-" + mark)}, State: onced.StateCompleted, Fingerprint: new(mark), Attempt: 1,
		CreatedAt: now.Add(-25 * time.Hour), CompletedAt: now.Add(-25 * time.Hour), ExpiresAt: now.Add(time.Second),
		Response: &onced.Response{Status: 200},
		Subject: &onced.Subject{
			Labels: map[string]string{"order": "old-" + mark}, OncePer: onced.Guard{Label: "order", Name: "pay", AcrossAccounts: true},
		},
	}
	if _, err := n.node.Import(t.Context(), admin.ImportRequest{Items: []admin.Item{old}}); err != nil {
		t.Fatal(err)
	}

	decide := postRequest("/v1/keys/decided/resolve", `{"outcome":"completed","reason":%q,%s}`, mark, strings.ReplaceAll(done, "MARK", mark))
	decide.headers = tenantHeader(d.full("default"))
	n.mustCall(t, operatorToken, decide)
	n.mustCall(t, gateway, postRequest("/v1/reports", `{"observed":[{"route":"POST /observed-%s","result":"first","count":1}],`+
		`"unmatched":[{"request":"POST /unmatched-%[1]s","count":1}],"warnings":[{"kind":"pattern","subject":"warning-%[1]s"}]}`, mark))
	n.redisSession(t, []string{"AUTH", gateway}, []string{"CLIENT", "SETNAME", mark},
		[]string{"SET", "value", mark, "EX", "3600"}, []string{"SET", "marker-" + mark, "running " + mark})
	n.redisSession(t, []string{"AUTH", mark, gateway}, []string{"HSET", mark, "field", mark})
	return d
}

// awaitData waits until an operator sees each kind of the service's data. So the absence of a mark elsewhere has a meaning.
func (n *sharedNode) awaitData(t *testing.T, d *serviceData) {
	awaitText := func(read func() string, pattern string) []string {
		t.Helper()
		wanted := regexp.MustCompile(strings.ReplaceAll(pattern, "MARK", d.mark))
		for deadline := time.Now().Add(sharedTimeout); ; time.Sleep(50 * time.Millisecond) {
			text := read()
			if match := wanted.FindStringSubmatch(text); match != nil {
				return match
			}
			if time.Now().After(deadline) {
				t.Fatalf("%s is missing in %s", wanted, text)
			}
		}
	}
	await := func(path, pattern string) []string {
		t.Helper()
		r := apiRequest{path: path, headers: tenantHeader(d.full("default"))}
		return awaitText(func() string { return n.mustCall(t, operatorToken, r) }, pattern)
	}
	exported := func() string { return strings.Join(n.export(t, ""), "\n") }
	await("/v1/keys/done", `"body":"MARK"`)
	await("/v1/keys?state=unknown", `"unknown_reason":"MARK"`)
	await("/v1/redis/markers", `marker-MARK`)
	awaitText(exported, `"value":"MARK"`)
	await("/v1/routes", `POST /MARK`)
	await("/v1/decisions", `"reason":"MARK"`)
	await("/metrics", `tenant="[^"]*MARK"`)
	await("/v1/cluster", `observed-MARK`)
	await("/v1/cluster", `unmatched-MARK`)
	await("/v1/cluster", `warning-MARK`)
	await("/v1/cluster", `"redis":.*"tenant":"[^"]*MARK"`)
	await("/v1/remembered?id=old-"+d.mark, `old-MARK`)
	d.guardDigest = await("/v1/remembered?all_tenants=true&label_value=old-"+d.mark, `"guard_digest":"(\w+)"`)[1]
	d.notification = awaitText(exported, `"key":"(open/[^"]+)".*MARK`)[1]
}

// snapshot returns all that a service has stored, as an operator sees it.
func (n *sharedNode) snapshot(t *testing.T, d *serviceData) (parts []string) {
	t.Helper()
	for _, path := range []string{
		"/v1/keys?all_tenants=true&limit=1000", "/v1/redis/markers?all_tenants=true", "/v1/decisions?all_tenants=true", "/v1/routes",
		"/v1/remembered?all_tenants=true&id=old-" + d.mark, "/v1/remembered?all_tenants=true&label_value=old-" + d.mark,
	} {
		body := n.mustCall(t, operatorToken, apiRequest{path: path, headers: map[string]string{wire.ServiceHeader: d.service}})
		parts = append(parts, currentTime.ReplaceAllString(body, ""))
	}
	parts = append(parts, n.mustCall(t, operatorToken, apiRequest{path: d.notificationPath(), headers: tenantHeader(stored.NotificationTenant)}))
	return append(parts, n.export(t, d.service)...) // Only an export has all responses and values.
}

// export returns the items of a service, or those of the whole cluster for "".
func (n *sharedNode) export(t *testing.T, service string) (items []string) {
	for cursor, more := "", true; more; more = cursor != "" {
		page, err := n.node.Export(t.Context(), cursor)
		if err != nil {
			t.Fatal(err)
		}
		for _, item := range page.Items {
			if stored.InService(item.Tenant, service) {
				items = append(items, string(wire.EncodeItem(item)))
			}
		}
		cursor = page.NextCursor
	}
	return items
}

var currentTime = regexp.MustCompile(`"now":"[^"]*"`)

func (d *serviceData) notificationPath() string {
	return "/v1/keys/" + url.PathEscape(d.notification) + "?scope=" + url.QueryEscape(stored.InternalScope)
}

var base64Text = regexp.MustCompile(`"(?:next_cursor|\w+_base64)":"([^"]+)"`)

// findLeak returns the first thing of the service that a response contains, or "". The response can repeat the name of the
// service if the request has it.
func (d *serviceData) findLeak(request, response string) string {
	for _, match := range base64Text.FindAllStringSubmatch(response, -1) {
		for _, encoding := range []*base64.Encoding{base64.RawURLEncoding, base64.StdEncoding} {
			decoded, _ := encoding.DecodeString(match[1]) // Only one of them fits.
			response += "\n" + string(decoded)
		}
	}
	// Callers reserve the key of the notification in their own tenants too, but never complete it.
	notification := fmt.Sprintf(`%q,"scope":%q,"tenant":%q,"state":"completed"`, d.notification, stored.InternalScope, stored.NotificationTenant)
	secrets := []string{d.mark, d.guardDigest, notification}
	if d.service != onced.DefaultService && !strings.Contains(request, d.service) {
		secrets = append(secrets, d.service)
	}
	for _, secret := range secrets {
		if strings.Contains(response, secret) {
			return secret
		}
	}
	return ""
}

func decodeJSON(t *testing.T, text string, into any) {
	t.Helper()
	if err := json.Unmarshal([]byte(text), into); err != nil {
		t.Fatalf("%s: %v", text, err)
	}
}
