//go:build e2e

package surface

import (
	"fmt"
	"go/ast"
	"net/http"
	"net/http/httptest"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onced/onced/internal/certificate/certtest"
)

// listMetrics returns the metrics of a node with a gateway, and those of a standalone gateway that counts by tenant.
// Many have no time series before their first event, so it causes these events.
func listMetrics(t *testing.T, b *build) (items []string) {
	service, gatewayAddr := newService(t), freeAddr(t)
	node := b.startNode(t, map[string]any{"gateway": service.block(t), "gateway_addr": gatewayAddr, "backup_dir": t.TempDir()})
	secure, cert, key := service.block(t), filepath.Join(t.TempDir(), "cert"), filepath.Join(t.TempDir(), "key")
	certtest.New(t).Issue(t, cert, key, "gateway", time.Now().Add(time.Hour))
	secure["tls_cert"], secure["tls_key"] = cert, key
	nodeWithTLS := b.startNode(t, map[string]any{"gateway": secure, "gateway_addr": freeAddr(t)})
	gateway, routes := b.startGateway(t, node, service.block(t), true)
	service.causeEvents(t, "http://"+gatewayAddr, "a")
	service.causeEvents(t, routes, "b")
	call(t, "POST", node.url+"/v1/batch", `{"operations":[{"op":"reserve","key":"k","fingerprint":""}]}`)
	call(t, "POST", node.url+"/v1/reports", // A gateway would send its counts only after 10 seconds.
		`{"observed":[{"route":"POST /observed","result":"replayed","count":1}],"unmatched":[{"request":"PUT /unmatched","count":1}]}`)
	if node.redis != "" {
		_, err := dialRedis(t, node).Do("set", "k", "v")
		must(t, err)
	}

	// Some metrics follow their event with a delay. A recording waits for all that the source names.
	wanted := b.released["metrics"]
	if b.released == nil {
		wanted = b.metricsInSource(t)
	}
	var missing []string
	eventually(func() bool {
		items = slices.Concat(scrape(t, "onced serve", node), scrape(t, "onced serve", nodeWithTLS),
			scrape(t, "onced gateway --metrics-by-tenant", gateway))
		missing = slices.DeleteFunc(slices.Clone(wanted), func(item string) bool { return slices.ContainsFunc(items, hasPrefix(item)) })
		return len(missing) == 0
	})
	if b.released == nil && len(missing) > 0 {
		t.Errorf("no event creates these metrics; add one to listMetrics: %q", missing)
	}
	return items
}

var (
	metricName = regexp.MustCompile(`^"(onced_[a-z_]*[a-z])"$`)
	// Two metrics stand for the collectors of the Prometheus library, whose names depend on its version and on Go's.
	typeLine = regexp.MustCompile(`^# TYPE (onced_\w+|go_goroutines|process_cpu_seconds_total) (\w+)$`)
	label    = regexp.MustCompile(`(\w+)="(?:[^"\\]|\\.)*"`)
)

// metricsInSource returns the beginning of an item for each name in a file that uses the Prometheus library.
func (b *build) metricsInSource(t *testing.T) (prefixes []string) {
	for _, p := range b.program(t) {
		for _, file := range p.Syntax {
			if !slices.ContainsFunc(file.Imports, func(i *ast.ImportSpec) bool { return strings.Contains(i.Path.Value, "prometheus") }) {
				continue
			}
			for node := range ast.Preorder(file) {
				if literal, ok := node.(*ast.BasicLit); ok {
					if m := metricName.FindStringSubmatch(literal.Value); m != nil {
						prefixes = append(prefixes, "onced serve: "+m[1]+" ")
					}
				}
			}
		}
	}
	return prefixes
}

// scrape returns an item for the type and for each label of the metrics of a server.
func scrape(t *testing.T, name string, s server) (items []string) {
	_, body := call(t, "GET", s.url+"/metrics", "")
	metric := ""
	for _, line := range lines(body) {
		if m := typeLine.FindStringSubmatch(line); m != nil {
			metric = m[1]
			items = append(items, fmt.Sprintf("%s: %s is a %s", name, metric, m[2]))
		} else if strings.HasPrefix(line, "#") {
			metric = ""
		} else if metric != "" {
			for _, m := range label.FindAllStringSubmatch(line, -1) {
				items = append(items, fmt.Sprintf("%s: %s has the label %s", name, metric, m[1]))
			}
		}
	}
	return items
}

// A service is the upstream of the gateways.
type service struct {
	url             string
	arrived, finish chan struct{} // for paths that end with /slow
}

func newService(t *testing.T) *service {
	s := &service{arrived: make(chan struct{}), finish: make(chan struct{})}
	upstream := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch path.Base(r.URL.Path) {
		case "large":
			w.Write(make([]byte, 8<<10))
		case "slow":
			s.arrived <- struct{}{}
			<-s.finish
		case "lost", "probed":
			panic(http.ErrAbortHandler)
		}
	}))
	t.Cleanup(upstream.Close)
	s.url = upstream.URL
	return s
}

// block returns the settings of a gateway for the service.
func (s *service) block(t *testing.T) map[string]any {
	return map[string]any{
		"upstream": s.url, "tenant": "header:X-Account", "blobs": map[string]any{"dir": t.TempDir()},
		"routes": []map[string]any{
			{"match": "POST /large", "max_response": "1KiB"},
			{"match": "POST /slow", "max_concurrent": 1, "timeout": "5m"},
			{"match": "POST /probed", "on_unknown": "probe", "probe": "GET /lookup?key={key}", "timeout": "1s"},
			{"match": "POST /observed", "mode": "observe"},
			{"match": "POST /only", "fingerprint": map[string]any{"only_fields": []string{"/amount"}}},
			{"match": "POST /orders/{order}", "labels": map[string]any{"order": "path:order"}, "once_per": "order", "timeout": "5m"},
			{"match": "POST /*"},
		},
	}
}

// causeEvents sends requests with each kind of result to a gateway.
func (s *service) causeEvents(t *testing.T, gateway, account string) {
	post := func(path, key, body string) {
		if _, _, err := send(t.Context(), "POST", gateway+path, body, "Idempotency-Key", key, "X-Account", account); err != nil {
			t.Error(err)
		}
	}
	post("/charge", "first", "1")
	post("/charge", "first", "1") // a replay
	post("/charge", "first", "2") // a conflict
	for i := range 5 {
		post("/charge", fmt.Sprint("regenerated", i), "1")
	}
	post("/large", "large", "1")
	for range 2 {
		post("/lost", "lost", "1")
		post("/probed", "probed", "1")
	}
	post("/observed", "observed", "1")
	post("/only", "only", `{"amount":1,"note":1}`)
	post("/only", "only", `{"amount":1,"note":2}`)
	call(t, "PUT", gateway+"/unmatched", "1", "Idempotency-Key", "unmatched")
	for _, order := range []string{"paid", "lost"} {
		post("/orders/"+order, order+"-order", "1")
		post("/orders/"+order, "refused", "1")
	}
	whileRunning := func(path, key string, f func()) {
		var running sync.WaitGroup
		defer running.Wait()
		running.Go(func() { post(path, key, "1") })
		select {
		case <-s.arrived:
		case <-time.After(patience):
			t.Fatalf("the request to %s has not reached the service", path)
		}
		f()
		s.finish <- struct{}{}
	}
	whileRunning("/orders/slow", "slow-order", func() { post("/orders/slow", "refused", "1") })
	whileRunning("/slow", "slow", func() {
		post("/slow", "slow", "1")       // in progress
		post("/slow", "overloaded", "2") // beyond max_concurrent
	})
}
