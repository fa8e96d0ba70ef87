//go:build long

package kubetest

import (
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// charges sends payments from inside the cluster, and remembers their responses.
type charges struct {
	t        *testing.T
	client   *http.Client
	service  string // the address of the gateways' Service
	provider string // the address of the payment provider

	orders    atomic.Int64 // the number of orders that were sent
	responses sync.Map     // the body of the first response, by order
}

// newCharges deploys the files in testdata.
func newCharges(c *cluster, onced, relay build) *charges {
	images := strings.NewReplacer("ONCED_IMAGE", onced.image(), "RELAY_IMAGE", relay.image())
	c.write("outside.yaml", images.Replace(readFile(c.t, "testdata/outside.yaml")))
	c.run("kubectl apply -f outside.yaml", "kubectl -n payments wait --for=condition=Ready --timeout=5m pod/outside")
	provider := c.shell("kubectl -n payments get pod outside -o jsonpath={.status.podIP}") + ":3000"
	c.write("gateway/patch.yaml", strings.ReplaceAll(images.Replace(readFile(c.t, "testdata/payments.yaml")), "PROVIDER", provider))
	c.run("echo 'patches: [{path: patch.yaml}]' >>gateway/kustomization.yaml")
	c.rollOutGateways()
	addr, _ := c.forward("kubectl -n payments port-forward outside :3128")
	transport := &http.Transport{Proxy: http.ProxyURL(&url.URL{Scheme: "http", Host: addr}), MaxIdleConnsPerHost: 32}
	return &charges{
		t: c.t, client: &http.Client{Transport: transport, Timeout: time.Minute}, provider: provider,
		service: c.shell("kubectl -n payments get service payments -o jsonpath={.spec.clusterIP}"),
	}
}

// response has the status 0 if the relay cannot be reached.
type response struct {
	status   int
	replayed bool
	body     string
}

func (c *charges) send(method, target string, header http.Header, body string) response {
	request, err := http.NewRequest(method, "http://"+target, strings.NewReader(body))
	if err != nil {
		return response{body: err.Error()}
	}
	request.Header = header
	r, err := c.client.Do(request)
	if err != nil {
		return response{body: err.Error()}
	}
	defer r.Body.Close()
	content, err := io.ReadAll(r.Body)
	if err != nil {
		return response{body: err.Error()}
	}
	return response{r.StatusCode, r.Header.Get("Idempotency-Replayed") == "true", string(content)}
}

func (c *charges) attempt(addr string, order int64) response {
	key := fmt.Sprint("order-", order)
	header := http.Header{"Idempotency-Key": {key}, "X-Account": {"acme"}, "Content-Type": {"application/json"}}
	return c.send(http.MethodPost, addr+"/charge", header, fmt.Sprintf(`{"order":%q,"amount":1299}`, key))
}

// pay retries an order while it gets no response or the advice to retry. It returns the last response and the earlier ones.
//
// A retry can get no response even after the Service has dropped a dead pod. Linux tracks each unanswered connection for
// two minutes, and sends a new connection from the same source port to the same pod.
func (c *charges) pay(addr string, order int64) (last response, failures []response) {
	for start := time.Now(); ; time.Sleep(time.Second) {
		last = c.attempt(addr, order)
		retry := strings.HasPrefix(last.body, "no response:") || strings.Contains(last.body, `"retry":"same_key"`)
		if !retry || time.Since(start) > patience || c.t.Failed() {
			return last, failures
		}
		failures = append(failures, last)
	}
}

// payNew pays a new order, which must succeed in the end. It returns the failed attempts.
func (c *charges) payNew(addr string) []response {
	order := c.orders.Add(1)
	last, failures := c.pay(addr, order)
	if last.status != http.StatusCreated {
		c.t.Errorf("order %d: got %+v after %d retries", order, last, len(failures))
	}
	c.responses.Store(order, last.body)
	return failures
}

// load lets clients pay new orders while action runs. It returns the failed attempts.
func (c *charges) load(addr string, clients int, action func()) (failures []response) {
	var running sync.WaitGroup
	var done atomic.Bool
	var mu sync.Mutex
	var slowest time.Duration
	paid := 0
	defer func() {
		done.Store(true)
		running.Wait()
		statuses := map[int]int{}
		for _, r := range failures {
			statuses[r.status]++
		}
		c.t.Logf("%d charges at %s; the slowest took %.1f s; failed attempts by status: %v", paid, addr, slowest.Seconds(), statuses)
	}()
	for range clients {
		running.Go(func() {
			for !done.Load() && !c.t.Failed() {
				start := time.Now()
				failed := c.payNew(addr)
				mu.Lock()
				paid, failures, slowest = paid+1, append(failures, failed...), max(slowest, time.Since(start))
				mu.Unlock()
			}
		})
	}
	action()
	return
}

// undisturbed sends charges while action runs. Each one must succeed without a retry.
func (c *charges) undisturbed(addr string, action func()) {
	if failures := c.load(addr, 3, action); len(failures) > 0 {
		c.t.Fatalf("%d attempts failed, such as %+v", len(failures), failures[0])
	}
}

// verify retries every charge, and checks that the provider has run each one once.
func (c *charges) verify() {
	var running sync.WaitGroup
	var next atomic.Int64
	total := c.orders.Load()
	for range 8 {
		running.Go(func() {
			for order := next.Add(1); order <= total && !c.t.Failed(); order = next.Add(1) {
				first, _ := c.responses.Load(order)
				got, _ := c.pay(c.service, order)
				want(c.t, "the response to a retry", got, response{http.StatusCreated, true, first.(string)})
			}
		})
	}
	running.Wait()
	counts := c.send(http.MethodGet, c.provider+"/charges", nil, "").body
	want(c.t, "the counts of the provider", counts, fmt.Sprintf(`{"charges":%d,"keys":%[1]d}`+"\n", total))
	if c.t.Failed() {
		c.t.FailNow()
	}
	c.t.Logf("%d charges ran once and were replayed", total)
}
