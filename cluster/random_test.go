package cluster_test

import (
	"cmp"
	"context"
	"sync"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster"
	"github.com/onced/onced/lab/linear"
)

// runningNodes are the nodes that callers can use. A stopped node is nil.
type runningNodes struct {
	mu    sync.Mutex
	nodes []*cluster.Node
}

func (r *runningNodes) get(i int) *cluster.Node {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.nodes[i]
}

func (r *runningNodes) set(i int, n *cluster.Node) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.nodes[i] = n
}

// history records the calls and their responses.
type history struct {
	start time.Time

	mu     sync.Mutex
	last   int64 // the last result of now
	ops    []porcupine.Operation
	tokens map[string]uint64 // the largest token in a response, by key
	owners int
	values map[string]string // the last value that a caller has set or read, by key
	writes int               // the number of the last value
}

// now returns the time since the start. Each call returns a larger value, because virtual time does
// not advance while calls run.
func (h *history) now() int64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.last = max(h.last+1, int64(time.Since(h.start)))
	return h.last
}

func (h *history) add(caller int, c linear.Call, r linear.Response) {
	if r == (linear.Response{}) {
		return // it had no effect
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.tokens[c.Key] = max(h.tokens[c.Key], r.Token)
	if body := cmp.Or(r.Body, c.Body); r.Outcome == linear.Applied && body != "" {
		h.values[c.Key] = body
	}
	h.ops = append(h.ops, linear.Operation(caller, c, r))
}

// send sends a call to a node. The response is the zero value if the call is known to have had no effect.
func send(ctx context.Context, n *cluster.Node, c linear.Call) linear.Response {
	key, token := id(c.Key), onced.Token(c.Token)
	var record onced.Record
	var err error
	r := linear.Response{Outcome: "ok"}
	switch c.Verb {
	case linear.Reserve:
		request := onced.ReserveRequest{ID: key, Fingerprint: "f", Owner: c.Owner, Lease: c.Lease, Retention: c.Retention}
		if request.Lease == 0 {
			request.Lease = time.Hour
		}
		if c.Retry {
			request.OnLapse = onced.Retry
		}
		var result onced.ReserveResult
		result, err = n.Reserve(ctx, request)
		record, r.Repeated, r.Outcome = result.Record, result.Repeated, "reserved"
		if result.Replayed {
			r.Outcome = "replayed"
		}
	case linear.Complete:
		record, err = n.Complete(ctx, onced.CompleteRequest{ID: key, Token: token, Response: response(c.Body)})
	case linear.Unknown:
		record, err = n.Complete(ctx, onced.CompleteRequest{ID: key, Token: token, Unknown: true})
	case linear.Release:
		err = n.Release(ctx, onced.ReleaseRequest{ID: key, Token: token})
	case linear.Cancel:
		err = n.Release(ctx, onced.ReleaseRequest{ID: key, Owner: c.Owner})
	case linear.Renew:
		record, err = n.Renew(ctx, onced.RenewRequest{ID: key, Token: token})
	case linear.Get:
		record, err = n.Get(ctx, onced.GetRequest{ID: key})
	}
	if code := codeOf(err); code == onced.CodeUnavailable {
		return linear.Response{Lost: c.Verb != linear.Get}
	} else if err != nil {
		return linear.Response{Outcome: string(code)}
	}
	r.State, r.Token, r.Owner, r.Attempt = record.State.String(), uint64(record.Token), record.Owner, int(record.Attempt)
	if record.Response != nil {
		r.Body = string(record.Response.Body)
	}
	return r
}

// check checks that the history is linearizable.
func (h *history) check(t testing.TB) {
	t.Helper()
	lost := 0
	for _, op := range h.ops {
		if op.Output.(linear.Response).Lost {
			lost++
		}
	}
	t.Logf("%d calls, %d without a response", len(h.ops), lost)
	if len(h.ops) < 50 || lost > len(h.ops)/2 {
		t.Errorf("the history shows too little: %d calls, %d without a response", len(h.ops), lost)
	}
	illegal, undecided := linear.Check(h.ops, time.Hour)
	for _, ops := range illegal {
		t.Errorf("the history of %s is not linearizable:\n%s", ops[0].Input.(linear.Call).Key, linear.Format(ops))
	}
	if len(undecided) > 0 {
		t.Errorf("checking the histories of %d keys takes too long", len(undecided))
	}
}
