// Package clients makes the calls of the benchmark. All systems get the same calls, and every
// response is verified.
package clients

import (
	"encoding/json"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/onced/onced/lab/bench/system"
)

// Client calls one node of a system at a time. Only one goroutine may use it.
//
// It uses fasthttp, which needs less CPU time than net/http and leaves more of it to the system
// under test.
type Client struct {
	Guarded bool // each new key has a label with a random order, and once_per
	Pays    bool // a pair outside of a batch has pays instead
	Lookups int  // how many questions about orders it has answered

	hosts     []*fasthttp.HostClient // shared by the clients of a Group
	leader    *atomic.Int64          // the index of the leader, also shared; -1 if it is not known
	host      int
	followers int // consecutive responses from followers, see findLeader
	request   fasthttp.Request
	response  fasthttp.Response
	buffer    []byte // for the bodies of requests
	results   []result
}

// Group is a group of clients that share their connections and know the same leader, like the callers
// in one process.
type Group []*Client

// New returns n clients that are spread over the base URLs. A call fails after the timeout.
func New(urls []string, n int, timeout time.Duration) (g Group) {
	var hosts []*fasthttp.HostClient
	for _, url := range urls {
		hosts = append(hosts, &fasthttp.HostClient{
			Addr: strings.TrimPrefix(url, "http://"), MaxConns: 4096, ReadTimeout: timeout, WriteTimeout: timeout,
			MaxIdemponentCallAttempts: 1, // a retry would hide an error
		})
	}
	leader := new(atomic.Int64)
	leader.Store(-1)
	for i := range n {
		g = append(g, &Client{hosts: hosts, leader: leader, host: i % len(hosts)})
	}
	return g
}

// Close closes the connections. No client may be in use.
func (g Group) Close() {
	for _, host := range g[0].hosts {
		host.CloseIdleConnections()
	}
}

// Next switches the client to the next node.
func (c *Client) Next() {
	c.leader.CompareAndSwap(int64(c.host), -1)
	c.host = (c.host + 1) % len(c.hosts)
}

// useLeader switches to the leader if the Group knows it.
func (c *Client) useLeader() {
	if leader := c.leader.Load(); leader >= 0 {
		c.host = int(leader)
	}
}

// findLeaderEvery is how often a client looks for the leader after all nodes have responded as
// followers: once in this number of responses.
const findLeaderEvery = 100

// findLeader switches to the next node if the last response came from a follower, like onced's
// official clients. The other systems do not send the header.
func (c *Client) findLeader() {
	role := string(c.response.Header.Peek("Onced-Role"))
	if role == "leader" {
		c.leader.Store(int64(c.host))
	}
	if role != "follower" {
		c.followers = 0
		return
	}
	c.followers++
	if c.followers <= len(c.hosts) || c.followers%findLeaderEvery == 0 {
		c.Next()
	}
}

// post sends a request and returns the status and the body, which is valid until the next call.
func (c *Client) post(path string, body []byte, headers ...string) (status int, response []byte, err error) {
	host := c.hosts[c.host]
	c.request.Reset()
	c.request.Header.SetMethod(fasthttp.MethodPost)
	c.request.Header.SetContentType("application/json")
	c.request.SetRequestURI(path)
	c.request.Header.SetHost(host.Addr)
	for i := 0; i < len(headers); i += 2 {
		c.request.Header.Set(headers[i], headers[i+1])
	}
	c.request.SetBodyRaw(body)
	if err := host.Do(&c.request, &c.response); err != nil {
		return 0, nil, fmt.Errorf("%s: %w", path, err)
	}
	return c.response.StatusCode(), c.response.Body(), nil
}

const (
	chargeRetryDelay = 10 * time.Millisecond // if the response does not set one
	chargeTimeout    = 30 * time.Second
)

// Charge sends a charge until it succeeds or the response advises against a retry. After an error, it
// switches to the next node. It returns false if the outcome remains unknown.
func (c *Client) Charge(key string) bool {
	c.Next()
	for start := time.Now(); time.Since(start) < chargeTimeout; {
		body := fmt.Appendf(nil, `{"order":%q,"amount":1000}`, key)
		status, raw, err := c.post("/charge", body, "Idempotency-Key", key, system.AccountHeader, "bench")
		if err == nil && status == fasthttp.StatusCreated {
			return true
		}
		var advice struct {
			Retry      string `json:"retry"` // only onced sends it
			RetryAfter int    `json:"retry_after"`
		}
		if err != nil {
			c.Next()
		} else if json.Unmarshal(raw, &advice) == nil && advice.Retry != "" && advice.Retry != "same_key" {
			return false
		}
		time.Sleep(max(chargeRetryDelay, time.Duration(advice.RetryAfter)*time.Second))
	}
	return false
}

// Compact asks a frontend to compact its store.
func (c *Client) Compact() error {
	status, raw, err := c.post("/compact", nil)
	if err == nil && status != fasthttp.StatusOK {
		err = fmt.Errorf("compacting: status %d: %.200s", status, raw)
	}
	return err
}
