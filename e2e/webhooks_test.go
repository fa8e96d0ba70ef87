//go:build linux

package e2e

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/onced/onced/lab/nodes"
	"github.com/onced/onced/lab/testenv"
)

// nodeSigner and pythonSigner use the senders' libraries. For each line with a delivery, they print the headers that sign
// it with its secret, and whether the headers that it already has are valid. Shopify documents its HMAC instead.
const nodeSigner = `
const { createHmac } = require('node:crypto')
const { webhooks: stripe } = require('stripe')
const twilio = require('twilio/lib/webhooks/webhooks')
const { Webhook } = require('standardwebhooks')
const form = d => Object.fromEntries(new URLSearchParams(d.body))
const hmac = d => createHmac('sha256', d.secret).update(d.body).digest('base64')
import(require('node:url').pathToFileURL(process.env.NODE_PATH + '/@octokit/webhooks-methods/dist-node/index.js')).then(async github => {
  const senders = {
    stripe: {
      sign: d => ({ 'stripe-signature': stripe.generateTestHeaderString({ payload: d.body, secret: d.secret }) }),
      verify: d => stripe.constructEvent(d.body, d.headers['stripe-signature'], d.secret),
    },
    github: {
      sign: async d => ({ 'x-hub-signature-256': await github.sign(d.secret, d.body) }),
      verify: d => github.verify(d.secret, d.body, d.headers['x-hub-signature-256']),
    },
    shopify: { sign: d => ({ 'x-shopify-hmac-sha256': hmac(d) }), verify: d => d.headers['x-shopify-hmac-sha256'] === hmac(d) },
    twilio: {
      sign: d => ({ 'x-twilio-signature': twilio.getExpectedTwilioSignature(d.secret, d.url, form(d)) }),
      verify: d => twilio.validateRequest(d.secret, d.headers['x-twilio-signature'], d.url, form(d)),
    },
    standard: {
      sign: (d, now = new Date()) => ({
        'webhook-timestamp': String(Math.floor(now / 1000)),
        'webhook-signature': new Webhook(d.secret).sign(d.headers['webhook-id'], now, d.body),
      }),
      verify: d => new Webhook(d.secret).verify(d.body, d.headers),
    },
  }
  for await (const line of require('node:readline').createInterface({ input: process.stdin })) {
    const d = JSON.parse(line)
    const valid = await (async () => senders[d.library].verify(d))().then(Boolean, () => false)
    console.log(JSON.stringify({ headers: await senders[d.library].sign(d), valid }))
  }
})`

const pythonSigner = `
import json, sys, time
from slack_sdk.signature import SignatureVerifier
for line in sys.stdin:
    d, now = json.loads(line), str(int(time.time()))
    slack = SignatureVerifier(d["secret"])
    headers = {"x-slack-request-timestamp": now, "x-slack-signature": slack.generate_signature(timestamp=now, body=d["body"])}
    print(json.dumps({"headers": headers, "valid": slack.is_valid_request(d["body"], d["headers"])}), flush=True)`

// The secrets are valid base64, as Standard Webhooks requires.
const rightSecret, wrongSecret = "whsec_cmlnaHQgc2VjcmV0", "whsec_d3Jvbmcgc2VjcmV0"

// delivery is a request of a sender.
type delivery struct {
	Library string            `json:"library"`
	Secret  string            `json:"secret"`
	URL     string            `json:"url"`
	Body    string            `json:"body"`
	Headers map[string]string `json:"headers"` // with names in lower case
}

// event returns a delivery with the right secret. headers are pairs of names and values.
func event(library, body string, headers ...string) delivery {
	d := delivery{Library: library, Secret: rightSecret, Body: body, Headers: map[string]string{"content-type": "application/json"}}
	if library == "twilio" {
		d.Headers["content-type"] = "application/x-www-form-urlencoded"
	}
	for pair := range slices.Chunk(headers, 2) {
		d.Headers[pair[0]] = pair[1]
	}
	return d
}

// signer is a process that runs nodeSigner or pythonSigner.
type signer struct {
	t   *testing.T
	mu  sync.Mutex
	in  *json.Encoder
	out *json.Decoder
}

func startSigner(c *cluster, program string, args ...string) *signer {
	cmd := exec.Command(program, args...)
	cmd.Env, cmd.Stderr = append(os.Environ(), "NODE_PATH="+os.Getenv("ONCED_NODE_MODULES")), os.Stderr
	in, err := cmd.StdinPipe()
	c.must(err)
	out, err := cmd.StdoutPipe()
	c.must(err)
	c.must(cmd.Start())
	c.t.Cleanup(func() {
		in.Close()
		cmd.Wait()
	})
	return &signer{t: c.t, in: json.NewEncoder(in), out: json.NewDecoder(out)}
}

func (s *signer) sign(d delivery) (headers map[string]string, valid bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var result struct {
		Headers map[string]string
		Valid   bool
	}
	if err := cmp.Or(s.in.Encode(d), s.out.Decode(&result)); err != nil {
		s.t.Errorf("signing for %s: %v", d.Library, err)
	}
	return result.Headers, result.Valid
}

// receiver is a service that verifies signatures and counts events, behind a gateway with the routes of
// docs/webhooks.md. The X-Fault header of a delivery makes it fail.
type receiver struct {
	node, python *signer
	gateway      *nodes.Node
	held, fail   chan struct{} // a delivery with the fault "hold" sends to held, and fails after it has received from fail

	mu        sync.Mutex
	processed map[string]int // by path, and by the path of the recipe's lookup
}

func (s *receiver) signer(d delivery) *signer {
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
	d := event(r.Header.Get("X-Library"), string(body))
	d.URL = r.Header.Get("X-Forwarded-Proto") + "://" + r.Host + r.RequestURI
	for name := range r.Header {
		d.Headers[strings.ToLower(name)] = r.Header.Get(name)
	}
	_, valid := s.signer(d).sign(d)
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
func (s *receiver) deliver(path string, d delivery, fault string) reply {
	d.URL = "http://" + s.gateway.Gateway + path + "?shop=a%2Fb&id=1" // Twilio signs the query as it is
	signature, _ := s.signer(d).sign(d)
	r, err := http.NewRequest(http.MethodPost, d.URL, strings.NewReader(d.Body))
	if err != nil {
		return reply{err: err}
	}
	for _, headers := range []map[string]string{d.Headers, signature, {"X-Library": d.Library, "X-Fault": fault}} {
		for name, value := range headers {
			r.Header.Set(name, value)
		}
	}
	resp, err := gatewayClient.Do(r)
	if err != nil {
		return reply{err: err}
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return reply{err: err, status: resp.StatusCode, header: resp.Header, body: string(body)}
}

// expect sends a delivery, and verifies its status and the number of events that the path has processed by then.
func (s *receiver) expect(t *testing.T, path string, d delivery, fault string, status, processed int) {
	t.Helper()
	r := s.deliver(path, d, fault)
	if got := s.count(path); r.status != status || got != processed {
		t.Fatalf("%.80s: got %v and %d processed events, want status %d and %d", d.Body, r, got, status, processed)
	}
	if r.status == http.StatusServiceUnavailable && r.code() != "" && r.header.Get("Retry-After") == "" {
		t.Errorf("%v has no Retry-After", r)
	}
}

// whileHeld runs during while a delivery is in the service, which then fails it.
func (s *receiver) whileHeld(t *testing.T, path string, d delivery, during func()) {
	t.Helper()
	ended := make(chan reply, 1)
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
func webhookRoutes(c *cluster, retrying ...string) (gateway nodes.Settings, senders []string) {
	page, err := os.ReadFile("../docs/webhooks.md")
	c.must(err)
	blocks := regexp.MustCompile("(?s)```yaml\n(.*?)```").FindAllSubmatch(page, -1)
	var file struct{ Gateway nodes.Settings }
	var routes []nodes.Settings
	c.must(yaml.Unmarshal(blocks[0][1], &file))
	c.must(yaml.Unmarshal(blocks[1][1], &routes))
	recipe := file.Gateway["routes"].([]any)[0].(nodes.Settings)
	routes = append(routes, recipe)
	for _, path := range retrying {
		route := maps.Clone(recipe)
		route["match"], route["on_unknown"] = "POST "+path, "retry"
		delete(route, "lookup")
		routes = append(routes, route)
	}
	for _, row := range regexp.MustCompile("(?m)^\\| ([^|]+) \\| (`key_from[^|]+) \\|").FindAllStringSubmatch(string(page), -1) {
		route := nodes.Settings{"match": "POST " + senderPath(row[1]), "contract": "webhook", "scope": "route", "on_unknown": "retry"}
		c.must(yaml.Unmarshal([]byte(strings.NewReplacer("`, `", "\n", "`", "").Replace(row[2])), &route))
		routes, senders = append(routes, route), append(senders, row[1])
	}
	file.Gateway["routes"] = routes
	return file.Gateway, senders
}

func senderPath(name string) string {
	return "/" + strings.NewReplacer(",", "", " ", "-").Replace(name)
}

// senderEvents returns different events of each sender in the table. They have as much in common as the sender allows.
func senderEvents() map[string][]delivery {
	github := func(hook, id, body string) delivery {
		return event("github", body, "x-github-hook-id", hook, "x-github-delivery", id)
	}
	shopify := func(id, body string) delivery {
		return event("shopify", body, "x-shopify-webhook-id", id, "x-shopify-event-id", "e1")
	}
	const body = "{ \"text\": \"caf\\u00e9 é\",\n  \"n\": 1.0 }" // any other encoding has another signature
	return map[string][]delivery{
		"Stripe":                    {event("stripe", `{"id": "evt_a", "pending_webhooks": 2}`), event("stripe", `{"id": "evt_b", "pending_webhooks": 2}`)},
		"GitHub":                    {github("1", "d1", body), github("2", "d1", body), github("2", "d2", `{"commits":"`+strings.Repeat("c", 2<<20)+`"}`)},
		"Shopify":                   {shopify("w1", body), shopify("w2", body)},
		"Slack":                     {event("slack", `{"event_id": "Ev1"}`), event("slack", `{"event_id": "Ev2"}`)},
		"Twilio, incoming messages": {event("twilio", "MessageSid=SM1&Body=caf%C3%A9+ok"), event("twilio", "MessageSid=SM2&Body=caf%C3%A9+ok")},
		"Twilio, message statuses":  {event("twilio", "MessageSid=SM1&MessageStatus=sent"), event("twilio", "MessageSid=SM1&MessageStatus=delivered")},
		"Standard Webhooks":         {event("standard", body, "webhook-id", "w1"), event("standard", body, "webhook-id", "w2")},
	}
}

// TestWebhooks sends signed events to the routes of docs/webhooks.md.
func TestWebhooks(t *testing.T) {
	testenv.NodeModules(t, "stripe", "@octokit/webhooks-methods", "twilio", "standardwebhooks")
	testenv.Python(t, "slack_sdk")
	t.Parallel()
	c := newCluster(t, 1, nil)
	s := &receiver{
		node: startSigner(c, "node", "-e", nodeSigner), python: startSigner(c, "python3", "-c", pythonSigner),
		gateway: c.Nodes[0], held: make(chan struct{}), fail: make(chan struct{}), processed: map[string]int{},
	}
	service := httptest.NewServer(s)
	t.Cleanup(service.Close)
	gateway, senders := webhookRoutes(c, "/outage", "/guarded", "/refund", "/running", "/forged")
	gateway["addr"], gateway["upstream"] = s.gateway.Gateway, service.URL
	s.gateway.Settings["gateway"] = gateway
	c.start()
	paid := event("stripe", `{"id":7,"status":"paid"}`)
	refunded := event("stripe", `{"id":7,"status":"refunded"}`)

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
				forged.Secret = wrongSecret
				s.expect(t, senderPath(name), forged, "", 401, i)
				s.expect(t, senderPath(name), d, "", 200, i+1)
				d.Body = strings.Replace(d.Body, `"pending_webhooks": 2`, `"pending_webhooks": 1`, 1)
				s.expect(t, senderPath(name), d, "", 200, i+1)
			}
		})
	}
	t.Run("Slack verifies the URL", func(t *testing.T) {
		s.expect(t, "/Slack", event("slack", `{"type":"url_verification","challenge":"c"}`), "", 200, s.count("/Slack")+1)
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
		eventually(t, func() error { return s.acknowledged("/webhooks/orders", refunded) })
		s.expect(t, "/webhooks/orders", event("stripe", `{"id":7,"status":"refunded","attempt":3}`), "", 200, 2)
	})
	t.Run("a delivery meets an attempt that then fails", func(t *testing.T) {
		s.whileHeld(t, "/running", paid, func() { s.expect(t, "/running", paid, "", 503, 0) })
		s.expect(t, "/running", paid, "", 200, 1)
	})
	t.Run("a delivery meets a forged event with its ID", func(t *testing.T) {
		forged := refunded
		forged.Secret = wrongSecret
		s.whileHeld(t, "/forged", forged, func() { s.expect(t, "/forged", paid, "", 503, 0) })
		s.expect(t, "/forged", paid, "", 200, 1)
	})
	t.Run("the lookup finds the plain ID", func(t *testing.T) {
		d := event("stripe", `{"id":"evt_1"}`)
		s.expect(t, "/webhooks/stripe", d, "after", 500, 1)
		eventually(t, func() error { return s.acknowledged("/webhooks/stripe", d) })
		s.expect(t, "/webhooks/stripe", d, "", 200, 1)
		run(t, "keys", "get", "--nodes", c.URLs()[0], "evt_1").want(t, 0, "completed", "POST /webhooks/stripe")
	})
}

// acknowledged sends a delivery, and returns an error if it has to be repeated, as during a lookup in the background.
func (s *receiver) acknowledged(path string, d delivery) error {
	switch r := s.deliver(path, d, ""); r.status {
	case http.StatusOK:
		return nil
	case http.StatusServiceUnavailable:
		return fmt.Errorf("got %v", r)
	default:
		return nodes.Permanent(fmt.Errorf("got %v, want status 200 or 503", r))
	}
}
