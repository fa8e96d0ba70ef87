//go:build e2e && slow && linux

package sizes

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/internal/intake"
	"github.com/onced/onced/lab/testenv"
)

// These tests send many large requests at once, or ask for many large responses.

const sameKey = "503 same_key"

// megabyteOfJSON cannot be compressed much.
var megabyteOfJSON = func() string {
	random := make([]byte, 750_000)
	rand.Read(random)
	return `{"a":"` + base64.StdEncoding.EncodeToString(random)[8:] + `"}`
}()

func gzipOf(text string) string {
	var packed bytes.Buffer
	z := gzip.NewWriter(&packed)
	io.WriteString(z, text)
	z.Close()
	return packed.String()
}

var packedResponse = gzipOf(`{"a":"` + strings.Repeat("a", 4<<20) + `"}`)

// serveLarge responds as the path says.
func serveLarge(w http.ResponseWriter, r *http.Request) {
	io.Copy(io.Discard, r.Body)
	body := megabyteOfJSON
	w.Header().Set("Content-Type", "application/json")
	switch r.URL.Path {
	case "/small":
		body = "{}"
	case "/packed":
		body = packedResponse
		w.Header().Set("Content-Encoding", "gzip")
	case "/edited-blob":
		body = `{"a":"` + strings.Repeat("a", 4<<20) + `"}`
	case "/chunked":
		w.(http.Flusher).Flush()
	}
	w.Header().Set("Content-Length", fmt.Sprint(len(body)))
	io.WriteString(w, body)
}

func startLargeSite(t *testing.T) *site {
	return startSite(t, serveLarge, harness.Settings{"blobs": harness.Settings{"dir": t.TempDir()}},
		harness.Settings{"match": "POST /edited-blob", "contract": "realtime"},
		harness.Settings{"match": "POST /{kind}"})
}

// bothGateways sends a crowd to both gateways at the same time.
func (s *site) bothGateways(c crowd, allowed ...string) {
	var both sync.WaitGroup
	for _, p := range []*harness.Node{s.node, s.gateway} {
		c, input := c, c.input
		c.addr = p.Gateway
		c.input = func(i int) string { return strings.Replace(input(i), "NEW", fmt.Sprint(p.Name, i), 1) }
		both.Go(func() { s.sendCrowd(c, allowed...) })
	}
	both.Wait()
}

// payLarge runs an operation with a large response, and retries it, while a crowd of another account pauses.
func (s *site) payLarge() {
	time.Sleep(crowdPause / 2)
	for _, p := range []*harness.Node{s.node, s.gateway} {
		key := rand.Text()
		for range 2 {
			if reply := s.pay(p, "/large", key, megabyteOfJSON); reply.Body != megabyteOfJSON {
				s.t.Errorf("a large payment through %s: %.300s", p.Name, reply)
			}
		}
	}
}

// measureWithLarge is measure with a large payment too.
func (s *site) measureWithLarge(load func()) {
	s.t.Helper()
	s.measure(func() {
		var payer sync.WaitGroup
		payer.Go(s.payLarge)
		load()
		payer.Wait()
	})
}

func (s *site) storeLargeRecord() {
	keeper := s.cluster.Only(s.node)
	granted, err := keeper.Reserve(s.t.Context(), onced.ReserveRequest{Key: "k", Fingerprint: "f"})
	s.cluster.Must(err)
	response := &onced.Response{Status: http.StatusOK, Body: []byte(megabyteOfJSON)}
	r := onced.CompleteRequest{Key: "k", Token: granted.Record.Token, Response: response}
	_, err = keeper.Complete(s.t.Context(), r)
	s.cluster.Must(err)
}

func TestSlowClientsOfReplays(t *testing.T) {
	for _, kind := range []string{"large", "packed", "edited-blob"} {
		t.Run(kind, func(t *testing.T) {
			s := startLargeSite(t)
			for _, p := range []*harness.Node{s.node, s.gateway} { // Their secrets can differ.
				if reply := rig.Post(p.Gateway, "/"+kind, p.Name, ""); reply.Status != http.StatusOK {
					t.Fatalf("%.300s", reply)
				}
			}
			s.measureWithLarge(func() {
				var both sync.WaitGroup
				for _, p := range []*harness.Node{s.node, s.gateway} {
					input := sameInput(crowdRequest("POST /"+kind, p.Name, 0, "Accept-Encoding: identity"))
					c := crowd{addr: p.Gateway, clients: 600, input: input, slow: true}
					both.Go(func() { s.sendCrowd(c, "200", "waiting", sameKey, "cut") })
				}
				both.Wait()
			})
		})
	}
}

// TestSlowDuplicates has duplicates that all learn the size of the response at the same moment.
func TestSlowDuplicates(t *testing.T) {
	started := make(chan struct{})
	service := func(w http.ResponseWriter, r *http.Request) {
		close(started)
		time.Sleep(crowdPause / 2)
		serveLarge(w, r)
	}
	s := startSite(t, service, nil, harness.Settings{"match": "POST /large", "wait": "10s"})
	first := make(chan rig.Reply)
	go func() { first <- rig.Post(s.node.Gateway, "/large", "k", "") }()
	<-started
	c := crowd{clients: 500, input: sameInput(crowdRequest("POST /large", "k", 0)), slow: true}
	s.measure(func() {
		s.bothGateways(c, "200", "waiting", sameKey, "409", "cut")
		if reply := <-first; reply.Body != megabyteOfJSON {
			t.Errorf("the first request: %.300s", reply)
		}
	})
}

func TestSlowClientsOfTheAPI(t *testing.T) {
	const reserve = `{"fingerprint":"f"}`
	batch := `{"operations":[` + strings.Repeat(`{"op":"reserve","key":"k","fingerprint":"f"},`, 3)
	batch = strings.TrimSuffix(batch, ",") + "]}"
	inputs := []string{
		crowdRequest("GET /v1/keys/k", "k", 0),
		crowdRequest("POST /v1/keys/k/reserve", "k", len(reserve)) + reserve,
		crowdRequest("POST /v1/batch", "k", len(batch)) + batch,
	}
	s := startLargeSite(t)
	s.storeLargeRecord()
	c := crowd{addr: s.node.API, clients: 900, input: func(i int) string { return inputs[i%3] }, slow: true}
	s.measureWithLarge(func() { s.sendCrowd(c, "200", "waiting", sameKey, "cut") })
}

// TestBurstOfReplays verifies that fast clients wait for memory, and are not refused.
func TestBurstOfReplays(t *testing.T) {
	s := startLargeSite(t)
	s.storeLargeRecord()
	rig.Post(s.node.Gateway, "/large", "burst", "")
	allowed := []string{"200"}
	if *scale > 1 {
		allowed = append(allowed, sameKey)
	}
	s.measure(func() {
		s.bothGateways(crowd{clients: 100, input: sameInput(crowdRequest("POST /large", "burst", 0))}, allowed...)
		get := sameInput(crowdRequest("GET /v1/keys/k", "k", 0))
		s.sendCrowd(crowd{addr: s.node.API, clients: 100, input: get}, allowed...)
	})
}

func TestSlowClientsOfLists(t *testing.T) {
	s := startLargeSite(t)
	keeper := s.cluster.Only(s.node)
	var writers sync.WaitGroup
	for i := range onced.MaxListLimit {
		writers.Go(func() {
			key := onced.Key(fmt.Sprintf("%0200d", i))
			r := onced.ReserveRequest{Key: key, Fingerprint: "f", Request: strings.Repeat("r", 1000)}
			if _, err := keeper.Reserve(t.Context(), r); err != nil {
				t.Error(err)
			}
		})
	}
	writers.Wait()
	list := sameInput(crowdRequest("GET /v1/keys?limit=1000", "k", 0))
	c := crowd{addr: s.node.API, clients: 600, input: list, slow: true}
	s.measureWithLarge(func() { s.sendCrowd(c, "200", "waiting", sameKey) })
}

// TestSlowUploads allows "cut", because a client that is still sending can miss its refusal.
func TestSlowUploads(t *testing.T) {
	s := startLargeSite(t)
	c := crowd{clients: 600, rest: megabyteOfJSON, slow: true}
	s.measureWithLarge(func() {
		var api sync.WaitGroup
		toAPI := c
		toAPI.addr, toAPI.input = s.node.API, sameInput(crowdRequest("POST /v1/keys/k/complete", "k", len(c.rest)+1))
		api.Go(func() { s.sendCrowd(toAPI, "waiting", sameKey, "cut") })
		c.input = sameInput(crowdRequest("POST /small", "NEW", len(c.rest)+1))
		s.bothGateways(c, "waiting", sameKey, "400", "cut")
		api.Wait()
	})
}

// TestManyLargeResults verifies that each operation that has run delivers its response.
func TestManyLargeResults(t *testing.T) {
	s := startLargeSite(t)
	allowed := []string{"200"}
	if *scale > 1 { // max_concurrent
		allowed = append(allowed, sameKey)
	}
	targets := []string{"POST /large", "POST /chunked"}
	c := crowd{clients: 200, input: func(i int) string { return crowdRequest(targets[i%2], "NEW", 0) }}
	s.measure(func() { s.bothGateways(c, allowed...) })
}

// TestLargestResults has responses near the highest max_response for the memory.
// A node copies them several times while it stores them.
func TestLargestResults(t *testing.T) {
	invoice := strings.Repeat(megabyteOfJSON, 4)
	service := func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, invoice) }
	s := startSite(t, service, nil, harness.Settings{"match": "POST /invoice", "max_response": "4MiB"})
	c := crowd{addr: s.node.Gateway, clients: 100, input: func(i int) string {
		return strings.Replace(crowdRequest("POST /invoice", fmt.Sprint(i), 0), "acme", fmt.Sprint("customer-", i), 1)
	}}
	s.measure(func() { s.sendCrowd(c, "200", sameKey) })
}

// TestSlowClientsOfResults verifies that a response is stored even if its client is too slow to keep the memory for
// it.
func TestSlowClientsOfResults(t *testing.T) {
	s := startLargeSite(t)
	c := crowd{clients: 300, input: sameInput(crowdRequest("POST /large", "NEW", 0)), slow: true}
	s.measureWithLarge(func() { s.bothGateways(c, "200", "waiting", sameKey) })
	retry := func() rig.Reply { return rig.Post(s.node.Gateway, "/large", s.node.Name+"0", "") }
	if reply, err := rig.Retry(t.Context(), retry); reply.Body != megabyteOfJSON {
		t.Errorf("the retry: %.300s, %v", reply, err)
	}
}

func TestCompressedRequests(t *testing.T) {
	s := startSite(t, serveLarge, nil, harness.Settings{"match": "POST /small", "max_request": "32MiB"})
	for _, body := range []string{
		gzipOf(`"` + strings.Repeat("a", 30<<20) + `"`),
		gzipOf(`{"items":[` + strings.Repeat(`{"a":1},`, 2<<20) + `0]}`),
	} {
		head := crowdRequest("POST /small", fmt.Sprint(len(body), "-NEW"), len(body), "Content-Encoding: gzip")
		c := crowd{clients: 40, rest: body, input: func(i int) string {
			return strings.Replace(head, "X-Account: acme", fmt.Sprint("X-Account: a", i%8), 1)
		}}
		s.measure(func() { s.bothGateways(c, "200", sameKey) })
	}
}

func TestManyLargeFingerprints(t *testing.T) {
	s := startLargeSite(t)
	var members strings.Builder
	for i := 0; members.Len() < 1_000_000; i++ {
		fmt.Fprintf(&members, `"%06d":{"a":[1,2,3]},`, i)
	}
	body := "{" + members.String() + `"":1}`
	c := crowd{clients: 150, rest: body, input: func(i int) string {
		head := crowdRequest("POST /small", "NEW", len(body))
		return strings.Replace(head, "X-Account: acme", fmt.Sprint("X-Account: a", i), 1)
	}}
	s.measure(func() { s.bothGateways(c, "200", sameKey, "cut") })
}

func TestSlowRequestsWithManyHeaders(t *testing.T) {
	for name, c := range map[string]struct{ headers, length int }{"tiny": {5500, 0}, "as many as allowed": {490, 50}} {
		t.Run(name, func(t *testing.T) {
			s := startLargeSite(t)
			var headers []string
			for i := range c.headers {
				headers = append(headers, fmt.Sprintf("%x:%s", i, strings.Repeat("v", c.length)))
			}
			input := sameInput(crowdRequest("POST /v1/keys/k/reserve", "k", 1, headers...))
			toAPI := crowd{addr: s.node.API, clients: 1000, input: input, slow: true}
			toGateway := toAPI
			toGateway.addr = s.gateway.Gateway
			toGateway.input = sameInput(crowdRequest("POST /small", "k", 1, headers...))
			s.measure(func() {
				s.sendCrowd(toAPI, "waiting", "431", sameKey, "cut")
				s.sendCrowd(toGateway, "waiting", "431", "400", sameKey, "cut")
			})
		})
	}
}

// TestUnfinishedHeaders has clients that no budget can count, because they have no request yet.
func TestUnfinishedHeaders(t *testing.T) {
	s := startLargeSite(t)
	head := "POST /small HTTP/1.1\r\nHost: shop\r\n" + strings.Repeat("A: "+strings.Repeat("a", 120)+"\r\n", 490)
	for _, p := range []*harness.Node{s.node, s.gateway} {
		c := crowd{addr: p.Gateway, clients: 1000, input: sameInput(head), slow: true}
		s.measure(func() { s.sendCrowd(c, "waiting", "400", "cut") })
	}
}

func TestSlowRedisClients(t *testing.T) {
	set := fmt.Sprintf("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$%d\r\n", len(megabyteOfJSON))
	for name, c := range map[string]crowd{
		"readers":   {input: sameInput("GET k\r\n"), slow: true},
		"pipelines": {input: sameInput(strings.Repeat("GET k\r\n", 100)), slow: true},
		"locks":     {input: sameInput("SET k lock NX GET\r\n"), slow: true},
		"writers":   {input: sameInput(set), rest: megabyteOfJSON, slow: true},
	} {
		t.Run(name, func(t *testing.T) {
			s := startLargeSite(t)
			c.addr, c.clients, c.redis = s.node.Redis, 400, true
			burst := crowd{addr: c.addr, clients: 24, redis: true, input: sameInput(set), rest: megabyteOfJSON + "\r\n"}
			if results := s.sendCrowd(burst, "+OK", "-TRYAGAIN"); *scale == 1 && results["+OK"] != burst.clients {
				t.Error("fast writers were refused")
			}
			s.measureWithLarge(func() { s.sendCrowd(c, fmt.Sprint("$", len(megabyteOfJSON)), "waiting", "-TRYAGAIN") })
		})
	}
}

// TestManyEventStreams has more unprotected streams than the gateways have connections.
func TestManyEventStreams(t *testing.T) {
	s := startSite(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "text/event-stream")
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	}, nil)
	for _, p := range []*harness.Node{s.node, s.gateway} {
		var streams []net.Conn
		results := map[string]int{}
		s.measure(func() {
			for range testenv.MemoryCap/intake.ConnectionBytes + 100 {
				conn, err := net.Dial("tcp", p.Gateway)
				s.cluster.Must(err)
				streams = append(streams, conn)
				conn.SetDeadline(time.Now().Add(rig.Timeout))
				io.WriteString(conn, crowdRequest("GET /events", "k", 0))
				result, err := crowd{slow: true}.receive(bufio.NewReader(conn))
				s.cluster.Must(err)
				results[result]++
			}
		})
		if results["200"] != 3072 || results[sameKey] != len(streams)-3072 {
			t.Errorf("%s: %v", p.Name, results)
		}
		for _, conn := range streams {
			conn.Close()
		}
	}
}
