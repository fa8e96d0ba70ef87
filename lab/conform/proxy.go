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
	"github.com/onced/onced/internal/wire"
	"github.com/onced/onced/lab/nodes"
)

// call is a request of the client to a node or to the provider, or an outcome of the driver.
type call struct {
	at         time.Time
	to, op     string // such as "n1" and "reserve", or "provider" and "work"
	key, text  string
	tenant     string
	hasCluster bool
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

// action is what a proxy does with a call.
type action string

const (
	deliver   action = ""
	lose      action = "(lost)"
	refuse    action = "(the client gets a 503)"
	misdirect action = "(reaches another cluster)"
	delay     action = "(delayed by 1.5 seconds)"
)

// proxy stands in front of a node. The key of a call says which trial decides its fate.
type proxy struct {
	lab       *lab
	node      *nodes.Node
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
		status, body = p.relay(w, r, key, path.Base(cmp.Or(op, "get")), body, false)
	}
	if status == 0 {
		panic(http.ErrAbortHandler)
	}
	w.Header().Set("Content-Length", fmt.Sprint(len(body)))
	w.WriteHeader(status)
	w.Write(body)
}

// relayBatch relays each operation as a batch of its own, because they can belong to several trials.
func (p proxy) relayBatch(w http.ResponseWriter, r *http.Request, operations []json.RawMessage) (int, []byte) {
	var results [][]byte
	for _, operation := range operations {
		var o struct{ Key, Op string }
		_ = json.Unmarshal(operation, &o) // The node reports invalid requests.
		status, body := p.relay(w, r, o.Key, o.Op, operation, true)
		result, err := wire.DecodeResults(body, 1)
		if err != nil || status != http.StatusOK {
			return status, body
		}
		results = append(results, result[0].Body)
	}
	return http.StatusOK, fmt.Appendf(nil, `{"results":[%s]}`, bytes.Join(results, []byte(",")))
}

// relay records a call, and injects the faults of its trial. The status 0 stands for a broken connection.
func (p proxy) relay(w http.ResponseWriter, r *http.Request, key, op string, body []byte, isBatch bool) (status int, reply []byte) {
	c := call{to: p.node.Name, op: op, key: key, text: compact(body), hasCluster: r.Header.Get(wire.ClusterHeader) == p.clusterID}
	_ = json.Unmarshal(body, &c.sent) // The node reports invalid requests.
	c.tenant = cmp.Or(c.sent.Tenant, r.Header.Get(httpapi.TenantHeader))
	if isBatch {
		body = fmt.Appendf(nil, `{"operations":[%s]}`, body)
	}
	t := p.lab.trialOf(key)
	if t == nil {
		return forward(w, r, p.node, body)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.record(&c)
	target, act := p.node, t.onRequest(&c)
	if c.note = string(act); act == lose {
		return 0, nil
	} else if act == misdirect {
		target = p.lab.foreign.Nodes[0]
	}
	t.unlocked(func() { status, reply = forward(w, r, target, body) })
	result := wire.Result{Status: status, Body: reply}
	if results, err := wire.DecodeResults(reply, 1); isBatch && err == nil {
		result = results[0]
	}
	c.status = result.Status
	_ = json.Unmarshal(result.Body, &c.got) // A dead node sends nothing.
	act = t.onReply(&c)
	switch c.note += string(act); act {
	case lose:
		return 0, nil
	case refuse:
		w.Header().Set("Content-Type", wire.ProblemType)
		return http.StatusServiceUnavailable, wire.EncodeProblem(onced.Problemf(onced.CodeUnavailable, "the leader was lost"), wire.ProblemForm{})
	case delay:
		t.pause(1500 * time.Millisecond)
	}
	return status, reply
}

// forward sends a request to a node, and copies the headers of the response to w.
func forward(w http.ResponseWriter, r *http.Request, n *nodes.Node, body []byte) (int, []byte) {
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
