//go:build e2e && linux

package monitoring

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/certtest"
	"github.com/onced/onced/lab/collector"
	"github.com/onced/onced/lab/testenv"
)

// These expressions find the names in queries, legends, and summaries. Prometheus itself checks the syntax.
var (
	metricSelector = regexp.MustCompile(`\b(?:(?:onced|process|go)_\w+|up\b)(?:\{[^}]*\})?`)
	matchedLabel   = regexp.MustCompile(`(\w+)(?:=|!=|=~|!~)"`)
	groupedLabels  = regexp.MustCompile(`\b(?:by|without|on|ignoring) ?\(([^)]*)\)`)
	templateLabel  = regexp.MustCompile(`\{\{ ?(?:\$labels\.)?(\w+) ?\}\}`)
)

// TestPrometheus lets Prometheus scrape a cluster under load. Every query of the dashboard must return data, and every
// metric and label of the dashboard and the alerts must exist.
func TestPrometheus(t *testing.T) {
	testenv.Programs(t, "prometheus")
	t.Parallel()
	u, traces, blobs := rig.NewUpstream(t), collector.New(t), t.TempDir()
	cert, key := filepath.Join(t.TempDir(), "cert"), filepath.Join(t.TempDir(), "key")
	certtest.New(t).Issue(t, cert, key, "localhost", time.Now().Add(-time.Minute))
	c := rig.StartCluster(t, func(n *harness.Node) {
		gateway := rig.GatewaySettings(n.Gateway, u.URL,
			harness.Settings{"match": "POST /slow/{name}", "timeout": "1s", "max_concurrent": 1, "on_unknown": "lookup", "lookup": "GET /slow/{key}"},
			harness.Settings{"match": "POST /large/{name}", "max_response": "1KiB"},
			harness.Settings{"match": "POST /bad/gateway", "wait": "0s"},
			harness.Settings{"match": "POST /only", "fingerprint": harness.Settings{"only_fields": []string{"body:/id"}}},
			harness.Settings{"match": "POST /{path}"})
		gateway["blobs"] = harness.Settings{"dir": blobs}
		if n.Name == "n3" {
			gateway["tls_cert"], gateway["tls_key"] = cert, key
		}
		n.Settings = harness.Settings{"gateway": gateway, "redis_addr": n.Redis, "backup_dir": t.TempDir(), "trace_endpoint": traces.URL, "trace_ratio": 1}
	})
	n1, standalone := c.Nodes[0], c.StartGateway(u.URL, harness.Settings{"match": "POST /{path}"})
	p := startPrometheus(c, standalone)
	causeRareEvents(c, u, blobs)
	orders := 0
	p.load = func() {
		orders++
		rig.Post(n1.API, "/v1/batch", "", `{"operations":[{"op":"release","key":"absent","token":1}]}`)
		for _, g := range []*harness.Node{n1, standalone, n1} {
			rig.Charge(g.Gateway, fmt.Sprintf("/%s-%d", g.Name, orders))
		}
	}

	p.waitForData("sum(up) == 4")
	variables := strings.NewReplacer("$namespace", "", "$__rate_interval", "1m")
	for _, panel := range readDashboard(t).Panels {
		for _, q := range panel.Targets {
			expr := variables.Replace(q.Expr)
			p.wantNames(expr, "")
			result := p.waitForData(expr)
			p.wantLabels(expr, result, namesIn(templateLabel, q.LegendFormat))
			t.Logf("%s, %s: %v", panel.Title, q.LegendFormat, result)
			if q.Exemplar && !strings.Contains(p.call("query_exemplars", expr), `"trace_id"`) {
				t.Errorf("%s has no exemplars", expr)
			}
		}
	}
	for _, r := range readAlerts(t) {
		p.query(r.Expr)
		p.wantNames(r.Expr, r.Annotations.Summary)
	}
	for _, name := range []string{"OncedCertificateExpires", "OncedLookupsFail", "OncedReplaysDiffer", "OncedResponsesLost"} {
		p.waitForData(`ALERTS{alertstate="firing", alertname="` + name + `"}`)
	}
	p.waitForData("onced_voters == 3")
}

// causeRareEvents makes the first node export the metrics that exist only after their first event.
func causeRareEvents(c *rig.Cluster, u *rig.Upstream, blobs string) {
	n := c.Nodes[0]
	// The first request times out, and its lookups fail. While it runs, the second one exceeds max_concurrent.
	rig.Eventually(c.T, func() error {
		name := fmt.Sprint("unclear-", time.Now().UnixNano())
		go rig.Post(n.Gateway, "/slow/"+name, name, "{}")
		select {
		case <-u.Slow:
		case <-time.After(rig.Timeout):
			return fmt.Errorf("%s did not reach the service", name)
		}
		if r := rig.Post(n.Gateway, "/slow/"+name, name+"-2", "{}"); r.Status != http.StatusServiceUnavailable {
			return fmt.Errorf("the second request got %s", r)
		}
		return nil
	})

	for i := range 15 { // The breaker refuses the last ones.
		rig.Post(n.Gateway, "/bad/gateway", fmt.Sprint("bad-", i), "{}")
	}

	large := "/large/" + strings.Repeat("x", 2000) // The response contains the path.
	rig.Post(n.Gateway, large, "large", "{}")
	c.Must(os.RemoveAll(blobs))
	rig.Post(n.Gateway, large, "large", "{}")

	rig.Post(n.Gateway, "/only", "only", `{"id":7,"status":"paid"}`)
	rig.Post(n.Gateway, "/only", "only", `{"id":7,"status":"refunded"}`)

	conn, err := net.Dial("tcp", n.Redis)
	c.Must(err)
	c.T.Cleanup(func() { conn.Close() })
	_, err = fmt.Fprint(conn, "*1\r\n$4\r\nPING\r\n")
	c.Must(err)
}

// prometheus is a running Prometheus server.
type prometheus struct {
	t    *testing.T
	addr string
	load func() // sends requests while the test waits for data
}

// startPrometheus starts Prometheus with the configuration in the documentation, but with shorter intervals and without TLS.
func startPrometheus(c *rig.Cluster, gateway *harness.Node) *prometheus {
	_, config, _ := strings.Cut(string(rig.ContentOf(c.T, "../../docs/monitoring.md")), "```yaml\n")
	config, _, _ = strings.Cut(config, "```")
	config = strings.NewReplacer("10.0.0.1:8480", c.Nodes[0].API, "10.0.0.2:8480", c.Nodes[1].API, "10.0.0.3:8480", c.Nodes[2].API,
		"10.0.1.1:8482", gateway.API, "15s", "1s", "scheme:", "# scheme:", "tls_config:", "# tls_config:").Replace(config) + "global: {evaluation_interval: 1s}\n"
	for name, content := range map[string][]byte{"prometheus.yaml": []byte(config), "alerts.yaml": rig.ContentOf(c.T, alertsFile), "onced-token": []byte("any")} {
		c.Must(os.WriteFile(filepath.Join(c.Dir, name), content, 0o600))
	}
	addr, err := harness.FreeAddr()
	c.Must(err)
	base := filepath.Join(c.Dir, "prometheus")
	server := &harness.Node{Name: "prometheus", API: addr, Process: harness.Process{Log: base + ".log", Args: []string{
		"prometheus", "--config.file", base + ".yaml", "--storage.tsdb.path", base, "--web.listen-address", addr, "--enable-feature=exemplar-storage",
	}}}
	c.Must(server.Process.Start())
	c.T.Cleanup(server.Kill)
	rig.Eventually(c.T, func() error {
		if !server.Running() {
			return harness.Permanent(fmt.Errorf("prometheus has ended:\n%s", server.LogTail(5)))
		}
		return server.Get(c.T.Context(), "/-/ready", nil)
	})
	return &prometheus{t: c.T, addr: addr}
}

type sample struct {
	Metric map[string]string
	Value  [2]any // the time, and the value as a string
}

func (s sample) String() string { return fmt.Sprint(s.Value[1]) }

func (p *prometheus) call(endpoint, expr string) string {
	return rig.Fetch(p.t, http.MethodGet, "http://"+p.addr+"/api/v1/"+endpoint+"?query="+url.QueryEscape(expr), "", http.Header{})
}

// query returns the result of expr. It ends the test if expr is invalid.
func (p *prometheus) query(expr string) []sample {
	var response struct {
		Status string
		Data   struct{ Result []sample }
	}
	text := p.call("query", expr)
	if err := json.Unmarshal([]byte(text), &response); err != nil || response.Status != "success" {
		p.t.Fatalf("%s: %s", expr, text)
	}
	return response.Data.Result
}

func (p *prometheus) waitForData(expr string) (result []sample) {
	rig.Eventually(p.t, func() error {
		if result = p.query(expr); slices.ContainsFunc(result, func(s sample) bool { return s.String() != "NaN" }) {
			return nil
		}
		p.load()
		return fmt.Errorf("%s returns no data", expr)
	})
	return result
}

// wantNames verifies that each selector in expr matches a time series, and that the labels in expr and template exist.
func (p *prometheus) wantNames(expr, template string) {
	var all []sample
	for _, selector := range metricSelector.FindAllString(expr, -1) {
		series := p.waitForData(selector)
		p.wantLabels(selector, series, namesIn(matchedLabel, selector))
		all = append(all, series...)
	}
	if all == nil {
		p.t.Errorf("%s uses no metric of onced", expr)
	}
	p.wantLabels(expr, all, append(namesIn(groupedLabels, expr), namesIn(templateLabel, template)...))
}

func (p *prometheus) wantLabels(expr string, series []sample, labels []string) {
	for _, label := range labels {
		// Targets need a namespace only if there are several clusters.
		if label != "namespace" && !slices.ContainsFunc(series, func(s sample) bool { return s.Metric[label] != "" }) {
			p.t.Errorf("%s: there is no label %q", expr, label)
		}
	}
}

// namesIn returns the comma-separated names in the first group of all matches.
func namesIn(pattern *regexp.Regexp, text string) (names []string) {
	for _, m := range pattern.FindAllStringSubmatch(text, -1) {
		names = append(names, strings.Fields(strings.ReplaceAll(m[1], ",", " "))...)
	}
	return names
}
