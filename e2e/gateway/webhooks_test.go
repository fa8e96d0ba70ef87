//go:build e2e && linux

package gateway

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/testenv"
)

// pythonSigner is like rig.NodeSigner.
const pythonSigner = `
import json, sys, time
from slack_sdk.signature import SignatureVerifier
for line in sys.stdin:
    d, now = json.loads(line), str(int(time.time()))
    slack = SignatureVerifier(d["secret"])
    headers = {"x-slack-request-timestamp": now, "x-slack-signature": slack.generate_signature(timestamp=now, body=d["body"])}
    print(json.dumps({"headers": headers, "valid": slack.is_valid_request(d["body"], d["headers"])}), flush=True)`

// receiver is a service that verifies signatures and counts events, behind a gateway with the routes of
// docs/webhooks.md. The X-Fault header of a delivery makes it fail.
type receiver struct {
	node, python *rig.Signer
	gateway      *harness.Node
	held, fail   chan struct{} // a delivery with the fault "hold" sends to held, and fails after it has received from fail

	mu        sync.Mutex
	processed map[string]int // by path, and by the path of the recipe's lookup
}

func (s *receiver) signer(d rig.Delivery) *rig.Signer {
	if d.Library == "slack" {
		return s.python
	}
	return s.node
}

func (s *receiver) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method == http.MethodGet {
		if s.count(r.URL.Path) == 0 {
			w.Header().Set("Onced-Outcome", "not-executed")
			w.WriteHeader(http.StatusNotFound)
		}
		return
	}
	body, _ := io.ReadAll(r.Body)
	d := rig.Event(r.Header.Get("X-Library"), string(body))
	d.URL = r.Header.Get("X-Forwarded-Proto") + "://" + r.Host + r.RequestURI
	for name := range r.Header {
		d.Headers[strings.ToLower(name)] = r.Header.Get(name)
	}
	_, valid := s.signer(d).Sign(d)
	fault := r.Header.Get("X-Fault")
	if fault == "hold" {
		s.held <- struct{}{}
		<-s.fail
	}
	switch {
	case fault == "login":
		http.Redirect(w, r, "/login", http.StatusFound)
	case !valid:
		w.WriteHeader(http.StatusUnauthorized)
	case fault == "before", fault == "hold":
		w.WriteHeader(http.StatusServiceUnavailable)
	default:
		var e struct{ ID, Status any }
		_ = json.Unmarshal(body, &e) // Twilio sends forms
		s.mu.Lock()
		defer s.mu.Unlock()
		for _, path := range []string{r.URL.Path, fmt.Sprint("/events/stripe/", e.ID), fmt.Sprint("/orders/", e.ID, "/events/", e.Status)} {
			s.processed[path]++
		}
		if fault == "after" {
			w.WriteHeader(http.StatusInternalServerError)
		}
	}
}

func (s *receiver) count(path string) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.processed[path]
}

// deliver signs a delivery and sends it once.
func (s *receiver) deliver(path string, d rig.Delivery, fault string) rig.Reply {
	d.URL = "http://" + s.gateway.Gateway + path + "?shop=a%2Fb&id=1" // Twilio signs the query as it is
	signature, _ := s.signer(d).Sign(d)
	r, err := http.NewRequest(http.MethodPost, d.URL, strings.NewReader(d.Body))
	if err != nil {
		return rig.Reply{Err: err}
	}
	for _, headers := range []map[string]string{d.Headers, signature, {"X-Library": d.Library, "X-Fault": fault}} {
		for name, value := range headers {
			r.Header.Set(name, value)
		}
	}
	resp, err := rig.GatewayClient.Do(r)
	if err != nil {
		return rig.Reply{Err: err}
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return rig.Reply{Err: err, Status: resp.StatusCode, Header: resp.Header, Body: string(body)}
}

// expect sends a delivery, and verifies its status and the number of events that the path has processed by then.
func (s *receiver) expect(t *testing.T, path string, d rig.Delivery, fault string, status, processed int) {
	t.Helper()
	r := s.deliver(path, d, fault)
	if got := s.count(path); r.Status != status || got != processed {
		t.Fatalf("%.80s: got %v and %d processed events, want status %d and %d", d.Body, r, got, status, processed)
	}
	if r.Status == http.StatusServiceUnavailable && r.Code() != "" && r.Header.Get("Retry-After") == "" {
		t.Errorf("%v has no Retry-After", r)
	}
}

// whileHeld runs during while a delivery is in the service, which then fails it.
func (s *receiver) whileHeld(t *testing.T, path string, d rig.Delivery, during func()) {
	t.Helper()
	ended := make(chan rig.Reply, 1)
	go func() { ended <- s.deliver(path, d, "hold") }()
	select {
	case <-s.held:
	case r := <-ended:
		t.Fatalf("the delivery did not reach the service: %v", r)
	}
	defer func() {
		s.fail <- struct{}{}
		<-ended
	}()
	during()
}

// webhookRoutes returns the gateway block of docs/webhooks.md with all routes of that page, and the names in its table of
// senders. Each path in retrying gets a copy of the recipe's route with on_unknown: retry.
func webhookRoutes(c *rig.Cluster, retrying ...string) (gateway harness.Settings, senders []string) {
	page, err := os.ReadFile("../../docs/webhooks.md")
	c.Must(err)
	blocks := regexp.MustCompile("(?s)```yaml\n(.*?)```").FindAllSubmatch(page, -1)
	var file struct{ Gateway harness.Settings }
	var routes []harness.Settings
	c.Must(yaml.Unmarshal(blocks[0][1], &file))
	c.Must(yaml.Unmarshal(blocks[1][1], &routes))
	recipe := file.Gateway["routes"].([]any)[0].(harness.Settings)
	routes = append(routes, recipe)
	for _, path := range retrying {
		route := maps.Clone(recipe)
		route["match"], route["on_unknown"] = "POST "+path, "retry"
		delete(route, "lookup")
		routes = append(routes, route)
	}
	for _, row := range regexp.MustCompile("(?m)^\\| ([^|]+) \\| (`key_from[^|]+) \\|").FindAllStringSubmatch(string(page), -1) {
		route := harness.Settings{"match": "POST " + senderPath(row[1]), "contract": "webhook", "scope": "route", "on_unknown": "retry"}
		c.Must(yaml.Unmarshal([]byte(strings.NewReplacer("`, `", "\n", "`", "").Replace(row[2])), &route))
		routes, senders = append(routes, route), append(senders, row[1])
	}
	file.Gateway["routes"] = routes
	return file.Gateway, senders
}

func senderPath(name string) string {
	return "/" + strings.NewReplacer(",", "", " ", "-").Replace(name)
}

// senderEvents returns different events of each sender in the table. They have as much in common as the sender allows.
func senderEvents() map[string][]rig.Delivery {
	github := func(hook, id, body string) rig.Delivery {
		return rig.Event("github", body, "x-github-hook-id", hook, "x-github-delivery", id)
	}
	shopify := func(id, body string) rig.Delivery {
		return rig.Event("shopify", body, "x-shopify-webhook-id", id, "x-shopify-event-id", "e1")
	}
	const body = "{ \"text\": \"caf\\u00e9 é\",\n  \"n\": 1.0 }" // any other encoding has another signature
	return map[string][]rig.Delivery{
		"Stripe":                    {rig.Event("stripe", `{"id": "evt_a", "pending_webhooks": 2}`), rig.Event("stripe", `{"id": "evt_b", "pending_webhooks": 2}`)},
		"GitHub":                    {github("1", "d1", body), github("2", "d1", body), github("2", "d2", `{"commits":"`+strings.Repeat("c", 2<<20)+`"}`)},
		"Shopify":                   {shopify("w1", body), shopify("w2", body)},
		"Slack":                     {rig.Event("slack", `{"event_id": "Ev1"}`), rig.Event("slack", `{"event_id": "Ev2"}`)},
		"Twilio, incoming messages": {rig.Event("twilio", "MessageSid=SM1&Body=caf%C3%A9+ok"), rig.Event("twilio", "MessageSid=SM2&Body=caf%C3%A9+ok")},
		"Twilio, message statuses":  {rig.Event("twilio", "MessageSid=SM1&MessageStatus=sent"), rig.Event("twilio", "MessageSid=SM1&MessageStatus=delivered")},
		"Standard Webhooks":         {rig.Event("standard", body, "webhook-id", "w1"), rig.Event("standard", body, "webhook-id", "w2")},
	}
}

// TestWebhooks sends signed events to the routes of docs/webhooks.md.
func TestWebhooks(t *testing.T) {
	testenv.NodeModules(t, "stripe", "@octokit/webhooks-methods", "twilio", "standardwebhooks")
	testenv.Python(t, "slack_sdk")
	t.Parallel()
	c := rig.NewCluster(t, 1, nil)
	s := &receiver{
		node: rig.StartSigner(c, "node", "-e", rig.NodeSigner), python: rig.StartSigner(c, "python3", "-c", pythonSigner),
		gateway: c.Nodes[0], held: make(chan struct{}), fail: make(chan struct{}), processed: map[string]int{},
	}
	service := httptest.NewServer(s)
	t.Cleanup(service.Close)
	gateway, senders := webhookRoutes(c, "/outage", "/guarded", "/refund", "/running", "/forged")
	gateway["addr"], gateway["upstream"] = s.gateway.Gateway, service.URL
	s.gateway.Settings["gateway"] = gateway
	c.StartNodes()
	paid := rig.Event("stripe", `{"id":7,"status":"paid"}`)
	refunded := rig.Event("stripe", `{"id":7,"status":"refunded"}`)

	events := senderEvents()
	if len(senders) != len(events) {
		t.Errorf("the table has the senders %q, want %d", senders, len(events))
	}
	for _, name := range senders {
		t.Run(name, func(t *testing.T) {
			if len(events[name]) == 0 {
				t.Fatal("the sender has no events")
			}
			for i, d := range events[name] {
				forged := d
				forged.Secret = rig.WrongSecret
				s.expect(t, senderPath(name), forged, "", 401, i)
				s.expect(t, senderPath(name), d, "", 200, i+1)
				d.Body = strings.Replace(d.Body, `"pending_webhooks": 2`, `"pending_webhooks": 1`, 1)
				s.expect(t, senderPath(name), d, "", 200, i+1)
			}
		})
	}
	t.Run("Slack verifies the URL", func(t *testing.T) {
		s.expect(t, "/Slack", rig.Event("slack", `{"type":"url_verification","challenge":"c"}`), "", 200, s.count("/Slack")+1)
	})
	for path, fault := range map[string]string{"/outage": "before", "/guarded": "login"} {
		t.Run("the service is repaired after the fault "+fault, func(t *testing.T) {
			s.expect(t, path, paid, fault, 503, 0)
			s.expect(t, path, paid, "", 200, 1)
			s.expect(t, path, paid, "", 200, 1)
		})
	}
	t.Run("a different event has the same ID", func(t *testing.T) {
		s.expect(t, "/refund", paid, "", 200, 1)
		s.expect(t, "/refund", refunded, "", 409, 1)
		if log := s.gateway.LogTail(20); !regexp.MustCompile(`WARN.*/refund`).MatchString(log) {
			t.Errorf("the log has no warning about the conflict:\n%s", log)
		}
		s.expect(t, "/webhooks/orders", paid, "", 200, 1)
		s.expect(t, "/webhooks/orders", refunded, "after", 500, 2)
		rig.Eventually(t, func() error { return s.acknowledged("/webhooks/orders", refunded) })
		s.expect(t, "/webhooks/orders", rig.Event("stripe", `{"id":7,"status":"refunded","attempt":3}`), "", 200, 2)
	})
	t.Run("a delivery meets an attempt that then fails", func(t *testing.T) {
		s.whileHeld(t, "/running", paid, func() { s.expect(t, "/running", paid, "", 503, 0) })
		s.expect(t, "/running", paid, "", 200, 1)
	})
	t.Run("a delivery meets a forged event with its ID", func(t *testing.T) {
		forged := refunded
		forged.Secret = rig.WrongSecret
		s.whileHeld(t, "/forged", forged, func() { s.expect(t, "/forged", paid, "", 503, 0) })
		s.expect(t, "/forged", paid, "", 200, 1)
	})
	t.Run("the lookup finds the plain ID", func(t *testing.T) {
		d := rig.Event("stripe", `{"id":"evt_1"}`)
		s.expect(t, "/webhooks/stripe", d, "after", 500, 1)
		rig.Eventually(t, func() error { return s.acknowledged("/webhooks/stripe", d) })
		s.expect(t, "/webhooks/stripe", d, "", 200, 1)
		rig.Run(t, "keys", "get", "--nodes", c.URLs()[0], "evt_1").Want(t, 0, "completed", "POST /webhooks/stripe")
	})
}

// acknowledged sends a delivery, and returns an error if it has to be repeated, as during a lookup in the background.
func (s *receiver) acknowledged(path string, d rig.Delivery) error {
	switch r := s.deliver(path, d, ""); r.Status {
	case http.StatusOK:
		return nil
	case http.StatusServiceUnavailable:
		return fmt.Errorf("got %v", r)
	default:
		return harness.Permanent(fmt.Errorf("got %v, want status 200 or 503", r))
	}
}
