package httpapi

import (
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/metrics"
	"github.com/onced/onced/internal/redistable"
	"github.com/onced/onced/internal/reports"
	"github.com/onced/onced/internal/tokens"
)

func TestReport(t *testing.T) {
	const entry = `{"request":"POST /a","count":1}`
	for body, want := range map[string]string{
		`{"observed":[{"route":"POST /a","result":"replayed","count":2}],"unmatched":[` + entry + `]}`: "",
		`{"observed":[{"route":"POST /a","count":0}]}`:                                                 "",
		`{"observed":[{"route":"POST /a","count":1}]}`:                                                 "expected one of [first replayed",
		`{"observed":[{"route":"POST /a","result":"first","count":-1}]}`:                               "count",
		`{"observed":[{"route":"POST /a","result":"first","count":9007199254740992}]}`:                 "at most 2^53-1",
		`{"observed":[{"result":"first","count":1}]}`:                                                  "is 0 bytes long",
		`{"unmatched":[{"request":"` + strings.Repeat("a", 257) + `","count":1}]}`:                     "expected 1 to 256",
		`{"warnings":[{"subject":"a"}]}`:                                                               "is 0 bytes long",
		`{"warnings":[{"kind":"hook"}]}`:                                                               "is 0 bytes long",
		`{"unmatched":[` + strings.Repeat(entry+",", 100) + entry + `]}`:                               "expected at most 100",
	} {
		cfg, store := config(&scripted{}), &reports.Store{}
		cfg.Reporter = store
		w := do(cfg, "POST", "/v1/reports", body)
		if stored := len(store.Recent().Observing) > 0; (w.Code == 204) != (want == "") || stored != (want == "") || !strings.Contains(w.Body.String(), want) {
			t.Errorf("%.100s: got %d %s, stored: %t", body, w.Code, w.Body, stored)
		}
	}
}

func TestMetricsHidePathsFromClients(t *testing.T) {
	ring, registry := &keyring{t: t}, prometheus.NewRegistry()
	client, admin := ring.add("acme", tokens.RoleClient, ""), ring.add("acme", tokens.RoleAdmin, "")
	cfg := secured(ring, &scripted{}, false)
	cfg.Metrics = metrics.New(metrics.Options{Registry: registry})
	registry.MustRegister(metrics.ReportedCounts(func() reports.Reported {
		return reports.Reported{Unmatched: []reports.UnmatchedCount{{Request: "POST /globex", Count: 3}, {Request: "PUT /globex", Count: 4}}}
	}))
	for token, want := range map[string]string{client: `onced_unmatched_total{request="hidden"} 7`, admin: `onced_unmatched_total{request="POST /globex"} 3`} {
		body := do(cfg, "GET", "/metrics", "", "Authorization", "Bearer "+token).Body.String()
		if !strings.Contains(body, want) || token == client && strings.Contains(body, "globex") {
			t.Errorf("want %s in\n%s", want, body)
		}
	}
}

// TestClusterSumsReports verifies the sum, and that a client sees no paths, neither in the status nor in the events.
func TestClusterSumsReports(t *testing.T) {
	ring := &keyring{t: t}
	client, operator := ring.add("acme", tokens.RoleClient, ""), ring.add("acme", tokens.RoleOperator, "")
	status := func() fixed {
		member := admin.Member{MemberInfo: admin.MemberInfo{Reported: &reports.Reported{
			Observed:  []reports.ObservedCount{{Route: "POST /a", Result: reports.ObservedReplayed, Count: 2}},
			Observing: []string{"POST /a"}, Unmatched: []reports.UnmatchedCount{{Request: "POST /globex/pay", Count: 3}},
		}}}
		port := admin.Member{MemberInfo: admin.MemberInfo{Redis: &redistable.RedisReport{Refused: []redistable.RefusedCommand{{Tenant: "initech"}}}}}
		orders := admin.UnconfirmedOrders{Count: 1, Latest: []admin.UnconfirmedOrder{{Tenant: "hooli", Since: 1}}}
		groups := []admin.UnknownGroup{{Reason: "umbrella"}}
		return fixed{status: admin.ClusterStatus{UnknownGroups: groups, UnconfirmedOrders: orders, Members: []admin.Member{member, member, port}}}
	}
	const observed = `"observed":[{"route":"POST /a","result":"replayed","count":4}],"observing":["POST /a"]`
	check := func(t *testing.T, token, body string) {
		if strings.Contains(body, "initech") != (token == operator) {
			t.Errorf("only operators may see the refused commands; got %s", body)
		}
		if strings.Contains(body, "hooli") != (token == operator) || !strings.Contains(body, `"unconfirmed_orders":{"count":1`) {
			t.Errorf("clients may see only the number of unconfirmed orders; got %s", body)
		}
		if strings.Contains(body, "umbrella") != (token == operator) {
			t.Errorf("only operators may see the groups; got %s", body)
		}
		paths := strings.Count(body, "globex")
		if !strings.Contains(body, observed) || token == client && paths > 0 || token == operator && (paths != 1 || !strings.Contains(body, `/pay","count":6`)) {
			t.Errorf("got %s", body)
		}
	}
	for _, token := range []string{client, operator} {
		cfg := secured(ring, &scripted{}, false)
		cfg.Cluster = status()
		check(t, token, do(cfg, "GET", "/v1/cluster", "", "Authorization", "Bearer "+token).Body.String())
		cfg.Cluster = status()
		serve(t, cfg, func(t *testing.T, l *wires) {
			s := follow(t, l, token)
			defer s.conn.Close()
			_, _ = s.body.ReadString('\n') // the name of the event
			data, _ := s.body.ReadString('\n')
			check(t, token, data)
		})
	}
}

func TestStatusExplainsWarnings(t *testing.T) {
	cfg, store := config(&scripted{}), &reports.Store{}
	cfg.Reporter = store
	if w := do(cfg, "POST", "/v1/reports", `{"warnings":[{"kind":"pattern","subject":"POST /order/%s\u001b"}]}`); w.Code != 204 {
		t.Fatalf("got %d %s", w.Code, w.Body)
	}
	member := admin.Member{MemberInfo: admin.MemberInfo{Reported: new(store.Recent())}}
	cfg.Cluster = fixed{status: admin.ClusterStatus{Leader: "n1", Members: []admin.Member{member, member}}}
	body := do(cfg, "GET", "/v1/cluster", "").Body.String()
	const want = `"warning: the middleware's pattern \"POST /order/%s\\x1b\" matches no route`
	if strings.Count(body, want) != 1 || !strings.Contains(body, `"health":"healthy"`) {
		t.Errorf("want one %s in %s", want, body)
	}
}
