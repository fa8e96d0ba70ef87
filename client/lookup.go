package client

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net/http"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/remote"
)

// ErrNotFound is the error with which a lookup says that the operation has not happened. The operation then runs again,
// so ask where the truth is: at the provider, or in the primary database. ErrNotExecuted means the same. All other
// errors, and an empty result without an error, settle nothing.
var ErrNotFound = protect.ErrNotFound

// Question identifies the operation or step that a lookup must find. It contains nothing of the HTTP request, so that a
// lookup behaves the same in the background.
type Question struct {
	Key     string // as the handler, or the function of Once or Step, has received it
	Account string // can be "" for Once
	Scope   string // of the operation
	Request string // the method and path of the HTTP request; "" for Once
	Attempt uint32 // whose outcome is unknown; 0 if the cluster may have lost the record, or has not kept the result of a step
}

// Response is the response that the handler would have sent for an operation that a lookup has found.
type Response struct {
	Status int         // must be one that counts as Executed
	Header http.Header // can be nil
	Body   any         // a string or []byte is sent as it is; any other value except nil becomes JSON
}

// finder adapts a lookup whose results encode turns into responses. If the node's account and scope do not apply, as for
// a step, adjust corrects the question.
func finder[T any](lookup func(context.Context, Question) (T, error), encode func(T) (*onced.Response, error), adjust func(*Question)) protect.Finder {
	return func(ctx context.Context, q onced.Question) (*onced.Response, error) {
		question := Question{Key: string(q.Key), Account: q.Account, Scope: q.Scope, Request: q.Request, Attempt: q.Attempt}
		if adjust != nil {
			adjust(&question)
		}
		var found T
		var err error
		runInside(ctx, func(ctx context.Context) { found, err = lookup(ctx, question) })
		switch {
		case isOwn(err, ErrNotExecuted), isOwn(err, ErrNotFound):
			return nil, ErrNotFound
		case isInner(err):
			return nil, errors.New(err.Error()) // It can wrap ErrNotFound.
		case err != nil:
			return nil, err
		}
		return encode(found)
	}
}

// newAnswerer returns an error if the keeper has no lookups.
func newAnswerer(keeper onced.Keeper, find protect.Finder, timeout time.Duration, log *slog.Logger) (*protect.Answerer, error) {
	lookups, ok := keeper.(onced.Lookups)
	if !ok {
		return nil, fmt.Errorf("a lookup requires a keeper that implements onced.Lookups, such as *client.Client, but got %T", keeper)
	}
	return &protect.Answerer{Lookups: lookups, Find: find, Timeout: timeout, Log: log}, nil
}

// checkRecovery returns an error if the options that say what follows an interruption do not fit together.
func checkRecovery(lookup, steps bool, onLapse onced.OnLapse, timeout time.Duration) error {
	switch {
	case steps && lookup:
		return errors.New("an operation with Steps cannot have a Lookup; give each step its own")
	case steps && onLapse == onced.Retry:
		return errors.New("an operation with Steps cannot have OnLapse; set it for each step")
	case lookup && onLapse == onced.Retry:
		return errors.New("a Lookup is never asked if OnLapse is onced.Retry; remove one of them")
	case lookup && timeout < time.Millisecond:
		return fmt.Errorf("a Lookup requires Timeout, the longest time until the operation has taken effect, such as 30 * time.Second, but got %s", timeout)
	case (lookup || steps) && timeout > onced.MaxLease:
		return fmt.Errorf("the Timeout is %s; expected at most %s", timeout, onced.MaxLease)
	}
	return nil
}

// startLookups checks the options for lookups and steps, and starts the lookups in the background.
func (m *middleware) startLookups() (err error) {
	switch {
	case m.Steps && m.Mode.observes():
		return errors.New("the modes Observe and Emergency cannot run Steps; use Protect")
	case m.Mode.observes():
		return nil
	case m.Lookup == nil && (m.LookupName != "" || m.LookupByAccount || m.LookupScopes != nil):
		return errors.New("the options LookupName, LookupByAccount, and LookupScopes require Lookup")
	}
	if err := checkRecovery(m.Lookup != nil, m.Steps, m.OnLapse, m.Timeout); err != nil || m.Lookup == nil {
		return err
	}
	switch {
	case m.LookupName == "":
		return errors.New(`a Lookup requires LookupName, a name that all instances of this service share and that nothing else in the cluster uses, such as "shop/charge"`)
	case (m.Scope == nil) != (len(m.LookupScopes) == 0):
		return errors.New("a Lookup requires LookupScopes if Scope is set, and only then; list each scope that Scope returns")
	case m.Scope == nil:
		m.LookupScopes = []string{""}
	}
	given := map[string]string{} // by the scope of the records
	for _, scope := range m.LookupScopes {
		given[m.recordScope(scope)] = scope
	}
	m.lookupScopes = slices.Sorted(maps.Keys(given))
	find := finder(m.Lookup, m.foundResponse, func(q *Question) { q.Scope = given[q.Scope] })
	if m.answerer, err = newAnswerer(m.keeper, find, m.CallTimeout, m.Logger); err != nil {
		return err
	}
	var requests []onced.QuestionsRequest
	for _, scope := range m.lookupScopes {
		requests = append(requests, onced.QuestionsRequest{Name: m.LookupName, Scope: scope})
	}
	return poll(cmp.Or(m.LookupContext, context.Background()), m.keeper, m.answerer, requests...)
}

// lookUpRefusal returns the ending of a handler that has responded with 401 or 429. A provider can have sent that status
// after the effect. "Not found" counts at once, because the handler has responded.
func (o *operation) lookUpRefusal(status int) protect.Ending {
	q := onced.Question{ID: o.id, Attempt: o.attempt, Account: o.account, Request: o.reservation.Request.Request}
	find := func(ctx context.Context) (*onced.Response, error) { return o.answerer.Find(ctx, q) }
	found, err := protect.CallWithin(context.WithoutCancel(o.r.Context()), protect.LookupTime(o.Timeout), find)
	switch {
	case err == nil:
		return protect.Ending{Outcome: Executed, Response: found, ByLookup: true}
	case errors.Is(err, ErrNotFound):
		return protect.Ending{Outcome: NotExecuted}
	}
	o.Logger.Warn("client: the lookup after a refusal failed, so the outcome is unknown", "error", err)
	return protect.Ending{Reason: fmt.Sprintf("the handler responded with status %d, and the lookup failed", status)}
}

// foundResponse returns the response to store for the result of Options.Lookup.
func (m *middleware) foundResponse(found *Response) (*onced.Response, error) {
	if found == nil {
		return nil, errors.New("the lookup returned no response; return the operation's response, or client.ErrNotFound")
	}
	if found.Status < 200 || found.Status > 999 || found.Status == http.StatusNotFound || m.Outcome(found.Status) != Executed {
		return nil, fmt.Errorf("the lookup returned status %d, which is not a result; return the operation's response, or client.ErrNotFound", found.Status)
	}
	r := &recorder{header: http.Header{}}
	for name, values := range found.Header {
		for _, value := range values {
			r.header.Add(name, value)
		}
	}
	if outcome, reported := protect.ReportedOutcome(r.header); reported && outcome != Executed {
		return nil, fmt.Errorf("the lookup returned a response with %s; return the operation's response, or client.ErrNotFound", protect.OutcomeHeader)
	}
	body, err := bodyOf(found.Body, r.header)
	if err != nil {
		return nil, err
	}
	r.WriteHeader(found.Status)
	_, _ = r.Write(body) // It fails only if the status has no body.
	r.finish()
	return (&operation{middleware: m, keepsMarks: true}).storedResponse(r, false), nil // The record may have labels.
}

// bodyOf encodes Response.Body. For JSON, it sets the content type unless h has one.
func bodyOf(value any, h http.Header) ([]byte, error) {
	switch body := value.(type) {
	case nil:
		return nil, nil
	case string:
		return []byte(body), nil
	case []byte:
		return bytes.Clone(body), nil
	}
	if h.Get("Content-Type") == "" {
		h.Set("Content-Type", "application/json")
	}
	body, err := json.Marshal(value)
	if err == nil && isEmptyResult(body) {
		err = errEmptyResult
	}
	return body, err
}

const (
	maxQuestions = 8 // that one poller works on
	minPollPause = time.Second
	maxPollPause = 30 * time.Second // after errors
)

// pollers has the names under which this process looks keys up, or resumes them, in the background.
var pollers = struct {
	sync.Mutex
	names map[lookupName]*poller
}{names: map[lookupName]*poller{}}

type lookupName struct {
	table       any // see tableOf
	name, scope string
	order       string // see onced.QuestionsRequest
	operations  bool   // the name is that of a named operation
}

// poller fetches the background work for one name and scope: lookups or resumes. The cluster says when it is due.
type poller struct {
	lookupName
	// pollOnce returns the pause before its next call. A negative pause means that the keeper has no work in the background.
	pollOnce   func(context.Context) (time.Duration, error)
	firstPause time.Duration // likewise
	maxPause   time.Duration // after errors
	log        *slog.Logger
	lifetimes  [2]context.Context // the caller's and the Client's
}

// tableOf returns a value that is the same for keepers that use the same keys.
func tableOf(keeper onced.Keeper) any {
	if c, ok := keeper.(*Client); ok {
		return fmt.Sprint(slices.Sorted(slices.Values(c.cluster.NodeURLs())))
	}
	if !reflect.ValueOf(keeper).Comparable() {
		return reflect.TypeOf(keeper)
	}
	return keeper
}

// poll answers the questions for a name in the background, until ctx ends or the keeper's Client is closed. It refuses a
// name that is in use, because the wrong lookup would not find the operation, which would then run again.
func poll(ctx context.Context, keeper onced.Keeper, a *protect.Answerer, requests ...onced.QuestionsRequest) error {
	nameOf := func(r onced.QuestionsRequest) lookupName {
		return lookupName{table: tableOf(keeper), name: r.Name, scope: r.Scope, order: r.Order}
	}
	pollers.Lock()
	defer pollers.Unlock()
	for _, r := range requests {
		if err := r.Validate(); err != nil {
			return errors.New(onced.AsProblem(err).Detail)
		}
		if nameOf(r).inUse() {
			return fmt.Errorf("this process already has a lookup named %q in the scope %q; reuse it, or give each kind of operation its own name", r.Name, r.Scope)
		}
	}
	for _, r := range requests {
		p := &poller{lookupName: nameOf(r), pollOnce: answering(*a, r), maxPause: maxPollPause, log: a.Log}
		p.start(ctx, keeper)
	}
	return nil
}

// inUse reports whether the name has a poller. The caller must have locked pollers.
func (n lookupName) inUse() bool { return pollers.names[n] != nil && !pollers.names[n].stopped() }

// start takes the name, and polls until ctx ends or the keeper's Client is closed. The caller must have locked pollers.
func (p *poller) start(ctx context.Context, keeper onced.Keeper) {
	pollers.names[p.lookupName], p.lifetimes = p, [2]context.Context{ctx, ctx}
	context.AfterFunc(ctx, p.forget)
	if c, ok := keeper.(*Client); ok {
		group := c.lookups
		if p.operations {
			group = c.resumers
		}
		p.lifetimes[1] = group.Context()
		context.AfterFunc(group.Context(), p.forget)
		group.Run(p.run)
	} else if p.firstPause >= 0 {
		go p.run()
	}
}

// forget removes a poller that has stopped, unless another one has replaced it.
func (p *poller) forget() {
	pollers.Lock()
	defer pollers.Unlock()
	if pollers.names[p.lookupName] == p {
		delete(pollers.names, p.lookupName)
	}
}

func (p *poller) stopped() bool { return p.lifetimes[0].Err() != nil || p.lifetimes[1].Err() != nil }

func (p *poller) run() {
	ctx, cancel := context.WithCancel(p.lifetimes[0])
	defer cancel()
	defer context.AfterFunc(p.lifetimes[1], cancel)()
	if p.firstPause < 0 || !remote.Sleep(ctx, p.firstPause) {
		return
	}
	for failures := 0; !p.stopped(); {
		pause, err := p.pollOnce(ctx)
		switch {
		case pause < 0 || ctx.Err() != nil:
			return
		case err == nil:
			failures = 0
		default:
			if failures++; failures == 1 {
				p.warn(err)
			}
			pause = min(minPollPause<<min(failures, 8), p.maxPause)
			pause -= rand.N(pause / 2)
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
		}
	}
}

func (p *poller) warn(err error) {
	work := "lookups"
	if p.operations {
		work = "resumes"
	}
	p.log.Warn("client: "+work+" in the background have paused, because the cluster does not list them; "+work+" require nodes of this release",
		"name", p.name, "error", err)
}

// answering returns a pollOnce that answers the questions that are due.
func answering(a protect.Answerer, r onced.QuestionsRequest) func(context.Context) (time.Duration, error) {
	var running atomic.Int64 // the lookups that have not returned, even after their time limit
	a.Find, a.FindOrder = counted(a.Find, &running), counted(a.FindOrder, &running)
	return func(ctx context.Context) (time.Duration, error) {
		r.Limit = maxQuestions - int(running.Load())
		if r.Limit <= 0 {
			return minPollPause, nil
		}
		call, cancel := context.WithTimeout(ctx, a.Timeout)
		defer cancel()
		due, err := a.Lookups.Questions(call, r)
		var answers sync.WaitGroup
		for _, q := range due.Questions {
			answers.Go(func() { a.Answer(ctx, q) })
		}
		answers.Wait()
		return due.PollAfter, err
	}
}

type lookupFunc[T any] = func(context.Context, onced.Question) (T, error)

// counted returns a lookup that counts the running calls of find.
func counted[T any](find lookupFunc[T], running *atomic.Int64) lookupFunc[T] {
	return func(ctx context.Context, q onced.Question) (T, error) {
		running.Add(1)
		defer running.Add(-1)
		return find(ctx, q)
	}
}
