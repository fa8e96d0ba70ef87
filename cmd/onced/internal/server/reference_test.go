package server

import (
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/onced/onced/cmd/onced/internal/config"
	"github.com/onced/onced/gateway"
	"github.com/onced/onced/lab/reference"
)

// metricSections are the tables of metrics in docs/alerts.md. A metric belongs to the first one that matches its name after
// onced_.
var metricSections = []struct {
	name, pattern string
	gateways      bool // the page says that a standalone gateway also exports these metrics
}{
	{"process", `build_info|certificate_.*|finding`, true},
	{"health", `ready|leader|voters|feature_level.*`, false},
	{"outcomes", `unknown_(keys|oldest_seconds)|unconfirmed_orders|remembered_.*|gap_open|.*_routes`, false},
	{"reports", `(gateway_)?(observed|unmatched)_total`, false},
	{"gateway", `gateway_.*|suspected_.*`, true},
	{"reserves", `(executed|replayed|in_progress|conflicts|unknown|rate_limited|quota_exceeded|guard_.*|pending|payment_canceled|unavailable)_total|write_.*`, true},
	{"api", `request_.*|batch_.*|redis_.*|waiting_duplicates|undecided_.*|overloaded_.*|.*cancel.*`, false},
	{"replication", `term|(commit|applied|last_snapshot)_.*|log_.*|forwarded_.*|catch_up_.*|unknown_tries_total|cluster_time_seconds`, false},
	{"storage", `table_.*|disk_.*`, false},
	{"backups", `backup_.*|notifications_.*`, false},
}

// TestReference checks docs/alerts.md against what a node and a standalone gateway register when all features are on.
func TestReference(t *testing.T) {
	const anyPort = "127.0.0.1:0"
	process := Process{Log: slog.New(slog.DiscardHandler)}
	service := httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(service.Close)
	block := &gateway.Config{Upstream: service.URL, Tenant: "single", Routes: []gateway.Route{{Match: "POST /charge"}}}
	node := newNodeServer(process, Node{Settings: config.Serve{
		NodeID: "n1", DataDir: t.TempDir(), CacheSize: config.MinCacheSize, HTTPAddr: anyPort, ClusterAddr: anyPort, ClusterAdvertise: anyPort,
		RedisAddr: anyPort, GatewayAddr: anyPort, Gateway: block, BackupDir: t.TempDir(), BackupInterval: time.Hour, BackupKeep: 1,
		RequestTimeout: time.Minute, DrainTimeout: time.Minute,
	}})
	ofNode := registeredMetrics(t, node.lifeCycle)
	ofGateway := registeredMetrics(t, newStandaloneGateway(process, config.Gateway{
		NodeList: []string{node.url()}, HTTPAddr: anyPort, GatewayAddr: anyPort, Gateway: block,
		RequestTimeout: time.Minute, DrainTimeout: time.Minute,
	}, nil).lifeCycle)

	left := maps.Clone(ofNode)
	maps.Copy(left, ofGateway)
	for _, section := range metricSections {
		rows, pattern := [][]string{{"Metric and labels", "Description"}}, regexp.MustCompile("^onced_(?:"+section.pattern+")$")
		for _, name := range slices.Sorted(maps.Keys(left)) {
			if !pattern.MatchString(name) {
				continue
			}
			if ofNode[name] == nil || section.gateways && ofGateway[name] == nil {
				t.Errorf("%s is not exported by all processes that the section %q names", name, section.name)
			}
			rows = append(rows, left[name])
			delete(left, name)
		}
		reference.Check(t, "../../../../docs/alerts.md", section.name, reference.Table(rows))
	}
	for name := range left {
		t.Errorf("%s matches none of metricSections", name)
	}
}

var (
	// The library reveals the fields of a description only in its text.
	descFields = regexp.MustCompile(`^Desc\{fqName: "(\w+)", help: (".*"), unit: "", constLabels: \{(.*)\}, variableLabels: \{(.*)\}\}$`)
	labelName  = regexp.MustCompile(`(\w+)(?:="[^"]*")?`)
)

// registeredMetrics starts a process until the test ends, and returns a row for each of onced's metrics, by its name.
func registeredMetrics(t *testing.T, c *lifeCycle) map[string][]string {
	t.Helper()
	if err := c.start(t.Context()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := c.stop(t.Context()); err != nil {
			t.Error(err)
		}
	})
	descs := make(chan *prometheus.Desc)
	go func() {
		c.registry.Describe(descs)
		close(descs)
	}()
	rows := map[string][]string{}
	for desc := range descs {
		if !strings.Contains(desc.String(), `fqName: "onced_`) {
			continue
		}
		fields := descFields.FindStringSubmatch(desc.String())
		if fields == nil {
			t.Errorf("cannot parse %s", desc)
			continue
		}
		help, _ := strconv.Unquote(fields[2]) // String has quoted it.
		name := "`" + fields[1] + "`"
		if labels := strings.Trim(fields[3]+","+fields[4], ","); labels != "" {
			name += " `{" + labelName.ReplaceAllString(labels, "$1") + "}`"
		}
		rows[fields[1]] = []string{name, reference.Help(help)}
	}
	for _, family := range c.registry.MustGather() {
		if name, got := family.GetName(), strings.ToLower(family.GetType().String()); rows[name] != nil && got != metricType(name) {
			t.Errorf("%s is a %s, but has the name of a %s", name, got, metricType(name))
		}
	}
	return rows
}

// metricType derives a metric's type from its name, by the rule that the page states. registeredMetrics checks the rule only
// for the metrics that exist from the start, because the registry knows a type only after the first event.
func metricType(name string) string {
	switch {
	case strings.HasSuffix(name, "_total"):
		return "counter"
	case strings.HasSuffix(name, "_duration_seconds"):
		return "histogram"
	}
	return "gauge"
}
