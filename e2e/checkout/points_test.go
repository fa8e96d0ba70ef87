//go:build e2e && linux

package checkout

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/wire"
)

// The points of a checkout that belong to no step. Each step has "before NAME", "at the start of NAME" (it is reserved, but
// has had no effect), and "at the end of NAME" (its result is not stored). A call of the provider adds "during NAME".
const (
	beforeReserve = "before the reserve"
	afterReserve  = "after the reserve"
	afterResume   = "after the reserve of a resume"
	afterSteps    = "after the last step"
	afterComplete = "before the response"
	afterError    = "after an error"
	afterPass     = "after passing the operation on"
)

// checkoutPoints has the points that a paid checkout passes, in their order.
var checkoutPoints = []string{
	beforeReserve, afterReserve,
	"before stock", "at the start of stock", "at the end of stock",
	"before charge", "at the start of charge", "during charge", "at the end of charge",
	"before order", "at the start of order", "at the end of order",
	"before receipt", "at the start of receipt", "during receipt", "at the end of receipt",
	afterSteps, afterComplete,
}

// arrival says that a checkout has reached a point.
type arrival struct {
	point    string
	key      string // of the checkout
	instance *shopInstance
}

// pointWatcher is the network between the services and the nodes. It derives the points from the calls, so that a test can stop
// an unchanged example at an exact place.
type pointWatcher struct {
	stops atomic.Int64 // counts the responses that show a stopped operation

	mu       sync.Mutex
	hook     func(context.Context, arrival)
	steps    map[onced.Key]watchedStep
	reserved map[string]bool        // the keys of the checkouts
	polls    map[string][]offerPoll // by node, in the order of their end
}

type watchedStep struct {
	*onced.Step
	instance *shopInstance
}

// offerPoll is a poll in which a node has offered operations.
type offerPoll struct {
	start, end time.Time
	offers     int
}

func newPointWatcher() *pointWatcher {
	return &pointWatcher{steps: map[onced.Key]watchedStep{}, reserved: map[string]bool{}, polls: map[string][]offerPoll{}}
}

// watch replaces the hook. A checkout stays at its point until the hook returns. The context ends when the service disconnects.
func (p *pointWatcher) watch(hook func(context.Context, arrival)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.hook = hook
}

// trap calls action for the first of the checkouts that reaches the point. The channel then receives its instance.
func (p *pointWatcher) trap(point string, keys []string, action func(*shopInstance)) <-chan *shopInstance {
	first, done := make(chan struct{}, 1), make(chan *shopInstance, 1)
	p.watch(func(_ context.Context, a arrival) {
		if a.point != point || !slices.Contains(keys, a.key) {
			return
		}
		select {
		case first <- struct{}{}:
			action(a.instance)
			done <- a.instance
		default:
		}
	})
	return done
}

func (p *pointWatcher) reach(ctx context.Context, a arrival) {
	p.mu.Lock()
	hook := p.hook
	if a.point == afterReserve {
		p.reserved[a.key] = true
	}
	p.mu.Unlock()
	if hook != nil && a.point != "" {
		hook(ctx, a)
	}
}

// inStep returns a point of the step with this key.
func (p *pointWatcher) inStep(where string, key onced.Key) arrival {
	p.mu.Lock()
	defer p.mu.Unlock()
	step, ok := p.steps[key]
	if !ok {
		return arrival{}
	}
	return arrival{where + " " + step.Name, string(step.Key), step.instance}
}

func (p *pointWatcher) wasReserved(key string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.reserved[key]
}

// around returns the points before a call, and after a response with the given status. Either can be zero.
func (p *pointWatcher) around(call any, from *shopInstance) (before, after arrival, status int) {
	switch r := call.(type) {
	case onced.ReserveRequest:
		switch {
		case r.Step != nil:
			p.mu.Lock()
			p.steps[r.Key] = watchedStep{r.Step, from}
			p.mu.Unlock()
			before, after = p.inStep("before", r.Key), p.inStep("at the start of", r.Key)
		case r.Operation != nil && r.Operation.Resume != 0:
			after = arrival{afterResume, string(r.Key), from}
		default:
			before, after = arrival{beforeReserve, string(r.Key), from}, arrival{afterReserve, string(r.Key), from}
		}
		return before, after, http.StatusCreated
	case onced.CompleteRequest:
		switch {
		case r.Scope == checkoutScope && r.Unknown:
			before = arrival{afterError, string(r.Key), from}
			if r.Stop {
				after = arrival{afterPass, string(r.Key), from}
			}
		case r.Scope == checkoutScope:
			before, after = arrival{afterSteps, string(r.Key), from}, arrival{afterComplete, string(r.Key), from}
		case !r.Unknown:
			before = p.inStep("at the end of", r.Key)
		}
	}
	return before, after, http.StatusOK
}

// connect returns the URL at which an instance reaches a node.
func (p *pointWatcher) connect(t *testing.T, from *shopInstance, node string) string {
	transport := &http.Transport{MaxIdleConnsPerHost: 64}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if p.relay(w, r, from, node, transport) != nil {
			panic(http.ErrAbortHandler) // The service must see a broken connection, not a response.
		}
	}))
	t.Cleanup(transport.CloseIdleConnections)
	t.Cleanup(server.Close)
	return server.URL
}

func (p *pointWatcher) relay(w http.ResponseWriter, r *http.Request, from *shopInstance, node string, transport http.RoundTripper) error {
	start, killed := time.Now(), from.Done()
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return err
	}
	calls := decodeCalls(r, body)
	after, statuses := make([]arrival, len(calls)), make([]int, len(calls))
	for i, call := range calls {
		var before arrival
		before, after[i], statuses[i] = p.around(call.Request, from)
		p.reach(r.Context(), before)
	}
	select {
	case <-killed:
		return io.ErrClosedPipe
	default:
	}

	request := r.Clone(r.Context())
	request.URL.Scheme, request.URL.Host, request.Body = "http", node, http.NoBody
	if len(body) > 0 {
		request.Body = io.NopCloser(bytes.NewReader(body))
	}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	reply, err := io.ReadAll(response.Body)
	if err != nil {
		return err
	}
	if bytes.Contains(reply, []byte(`"stopped":"`)) {
		p.stops.Add(1)
	}

	results := []wire.Result{{Status: response.StatusCode}}
	switch r.URL.Path {
	case "/v1/batch":
		results, _ = wire.DecodeResults(reply, len(calls)) // A batch that has failed has none.
	case "/v1/lookups":
		p.notePoll(node, start, reply)
	}
	for i := range min(len(calls), len(results)) {
		if results[i].Status == statuses[i] {
			p.reach(r.Context(), after[i])
		}
	}
	maps.Copy(w.Header(), response.Header)
	w.WriteHeader(response.StatusCode)
	_, err = w.Write(reply)
	return err
}

// decodeCalls returns the reserves and completes in a request. It leaves it to the node to refuse invalid ones.
func decodeCalls(r *http.Request, body []byte) []wire.Operation {
	id := onced.ID{Scope: r.URL.Query().Get("scope"), Key: onced.Key(path.Base(path.Dir(r.URL.Path)))}
	calls := make([]wire.Operation, 1)
	switch path.Base(r.URL.Path) {
	case "batch":
		calls, _ = wire.DecodeBatch(body, "alice")
	case "reserve":
		calls[0].Request, _ = wire.DecodeReserve(body, id)
	case "complete":
		calls[0].Request, _ = wire.DecodeComplete(body, id)
	}
	return calls
}

func (p *pointWatcher) notePoll(node string, start time.Time, reply []byte) {
	var poll struct{ Questions []struct{ Input string } }
	if json.Unmarshal(reply, &poll) != nil || len(poll.Questions) == 0 || poll.Questions[0].Input == "" {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.polls[node] = append(p.polls[node], offerPoll{start, time.Now(), len(poll.Questions)})
}
