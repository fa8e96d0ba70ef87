package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"path"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/httpapi"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/internal/wire"
)

// call is a request of the client to a node or to the provider, or an outcome of the driver.
type call struct {
	at         time.Time
	to, op     string // such as "n1" and "reserve", or "provider" and "work"
	key, text  string
	tenant     string
	hasCluster bool
	batch      []*call // all calls of the same request; nil if that was not a batch
	sent, got  message
	status     int    // 0 if the call was not processed
	note       string // what the proxy did to the call
}

// message has the fields of requests and responses that the rules are about.
type message struct {
	Owner, Outcome, Timeout, Code string
	Tenant                        string // of an operation in a batch
	Token                         uint64
	LeaseExpiresAt                time.Time `json:"lease_expires_at"`
	Response                      *struct{}
	Question                      struct{ Token uint64 }
	Lookup                        *struct {
		ByAccount bool `json:"by_account"`
	}
	Pays *struct {
		Answer struct {
			Token  uint64
			Status string
		}
	}
}

// action is what a proxy does with a call. It also affects the other calls of the same batch.
type action string

const (
	deliver   action = ""
	lose      action = "(lost)"
	refuse    action = "(the client gets a 503)"
	throttle  action = "(the client gets a 429)"
	misdirect action = "(reaches another cluster)"
	delay     action = "(delayed by 1.5 seconds)"
)

// proxy stands in front of a node. The key of a call says which trial decides its fate.
type proxy struct {
	lab       *lab
	node      *harness.Node
	clusterID string
}

var transport = &http.Transport{DisableKeepAlives: true}

func (p proxy) serve(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	var status int
	var batch struct{ Operations []json.RawMessage }
	if r.URL.Path == "/v1/batch" && json.Unmarshal(body, &batch) == nil && len(batch.Operations) > 0 {
		status, body = p.relayBatch(w, r, batch.Operations)
	} else {
		key, op, _ := strings.Cut(strings.TrimPrefix(r.URL.EscapedPath(), "/v1/keys/"), "/")
		key, _ = url.PathUnescape(key) // An escaped path is valid.
		status, body = p.relay(w, r, body, p.newCall(r, key, path.Base(cmp.Or(op, "get")), body))
	}
	if status == 0 {
		panic(http.ErrAbortHandler)
	}
	w.Header().Set("Content-Length", fmt.Sprint(len(body)))
	w.WriteHeader(status)
	w.Write(body)
}

func (p proxy) newCall(r *http.Request, key, op string, body []byte) *call {
	c := &call{to: p.node.Name, op: op, key: key, text: compact(body)}
	_ = json.Unmarshal(body, &c.sent) // The node reports invalid requests.
	c.tenant = cmp.Or(c.sent.Tenant, r.Header.Get(httpapi.TenantHeader))
	c.hasCluster = r.Header.Get(wire.ClusterHeader) == p.clusterID
	return c
}

// relayBatch splits a batch only between operations that belong to different trials.
func (p proxy) relayBatch(w http.ResponseWriter, r *http.Request, operations []json.RawMessage) (int, []byte) {
	var calls []*call
	for _, operation := range operations {
		var o struct{ Key, Op string }
		_ = json.Unmarshal(operation, &o) // The node reports invalid requests.
		calls = append(calls, p.newCall(r, o.Key, o.Op, operation))
	}
	var replies [][]byte
	for start, end := 0, 0; start < len(calls); start = end {
		var bodies [][]byte
		for end < len(calls) && trialID.FindString(calls[end].key) == trialID.FindString(calls[start].key) {
			bodies = append(bodies, operations[end])
			end++
		}
		batch := calls[start:end]
		for _, c := range batch {
			c.batch = batch
		}
		status, reply := p.relay(w, r, objectWithArray("operations", bodies), batch...)
		results, err := wire.DecodeResults(reply, len(batch))
		if err != nil || status != http.StatusOK {
			return status, reply
		}
		for _, result := range results {
			replies = append(replies, result.Body)
		}
	}
	return http.StatusOK, objectWithArray("results", replies)
}

func objectWithArray(name string, elements [][]byte) []byte {
	return fmt.Appendf(nil, `{%q:[%s]}`, name, bytes.Join(elements, []byte(",")))
}

// relay records the calls of a request, and injects the faults of their trial. The status 0 stands for a broken connection.
func (p proxy) relay(w http.ResponseWriter, r *http.Request, body []byte, calls ...*call) (status int, reply []byte) {
	t := p.lab.trialOf(calls[0].key)
	if t == nil {
		return forward(w, r, p.node, body)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, c := range calls {
		t.record(c)
	}
	target := p.node
	switch decide(t.onRequest, calls) {
	case lose:
		return 0, nil
	case throttle:
		return http.StatusTooManyRequests, problem(w, onced.CodeRateLimited, "too many requests")
	case misdirect:
		target = p.lab.foreign.Nodes[0]
	}
	t.unlocked(func() { status, reply = forward(w, r, target, body) })
	results, err := wire.DecodeResults(reply, len(calls))
	for i, c := range calls {
		result := wire.Result{Status: status, Body: reply}
		if c.batch != nil && err == nil {
			result = results[i]
		}
		c.status = result.Status
		_ = json.Unmarshal(result.Body, &c.got) // A dead node sends nothing.
	}
	switch decide(t.onReply, calls) {
	case lose:
		return 0, nil
	case refuse:
		return http.StatusServiceUnavailable, problem(w, onced.CodeUnavailable, "the leader was lost")
	case delay:
		t.pause(1500 * time.Millisecond)
	}
	return status, reply
}

// decide returns the first fault that a hook chooses for the calls of a request, and notes it in all of them.
func decide(hook func(*call) action, calls []*call) action {
	act := deliver
	for _, c := range calls {
		if act = hook(c); act != deliver {
			break
		}
	}
	for _, c := range calls {
		c.note += string(act)
	}
	return act
}

// problem returns the body of a refusal, and sets its type in w.
func problem(w http.ResponseWriter, code onced.Code, detail string) []byte {
	w.Header().Set("Content-Type", wire.ProblemType)
	return wire.EncodeProblem(onced.Problemf(code, "%s", detail), wire.ProblemForm{})
}

// forward sends a request to a node, and copies the headers of the response to w.
func forward(w http.ResponseWriter, r *http.Request, n *harness.Node, body []byte) (int, []byte) {
	request, err := http.NewRequestWithContext(r.Context(), r.Method, "http://"+n.API+r.URL.RequestURI(), bytes.NewReader(body))
	if err != nil {
		return 0, nil
	}
	request.Header = r.Header
	response, err := transport.RoundTrip(request)
	if err != nil {
		return 0, nil
	}
	defer response.Body.Close()
	if body, err = io.ReadAll(response.Body); err != nil {
		return 0, nil
	}
	maps.Copy(w.Header(), response.Header)
	return response.StatusCode, body
}

func compact(text []byte) string { return strings.Join(strings.Fields(string(text)), " ") }
