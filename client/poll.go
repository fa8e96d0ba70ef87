package client

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/protect"
)

const (
	maxQuestions = 8 // that one poller works on
	minPollPause = time.Second
	maxPollPause = 30 * time.Second // after errors
)

// pollers has the names under which this process looks keys up in the background.
var pollers = struct {
	sync.Mutex
	names map[lookupName]*poller
}{names: map[lookupName]*poller{}}

type lookupName struct {
	table       any // see tableOf
	name, scope string
}

// poller runs the background lookups for one name and scope. The cluster says when they are due.
type poller struct {
	lookupName
	protect.Answerer
	running   atomic.Int64       // the lookups that have not returned, even after their time limit
	lifetimes [2]context.Context // the caller's and the Client's
}

// tableOf returns a value that is the same for keepers that use the same keys.
func tableOf(keeper onced.Keeper) any {
	if c, ok := keeper.(*Client); ok {
		return fmt.Sprint(slices.Sorted(slices.Values(c.nodes)))
	}
	if !reflect.ValueOf(keeper).Comparable() {
		return reflect.TypeOf(keeper)
	}
	return keeper
}

// poll answers the questions for a name in the background, until ctx ends or the keeper's Client is closed. It refuses a
// name that is in use, because the wrong lookup would not find the operation, which would then run again.
func poll(ctx context.Context, keeper onced.Keeper, a *protect.Answerer, name string, scopes []string) error {
	table, open := tableOf(keeper), ctx
	if c, ok := keeper.(*Client); ok {
		open = c.background.ctx
	}
	pollers.Lock()
	defer pollers.Unlock()
	for _, scope := range scopes {
		if err := (onced.QuestionsRequest{Name: name, Scope: scope}).Validate(); err != nil {
			return errors.New(onced.AsProblem(err).Detail)
		}
		if p := pollers.names[lookupName{table, name, scope}]; p != nil && !p.stopped() {
			return fmt.Errorf("this process already has a lookup named %q in the scope %q; reuse it, or give each kind of operation its own name", name, scope)
		}
	}
	for _, scope := range scopes {
		p := &poller{lookupName: lookupName{table, name, scope}, Answerer: *a, lifetimes: [2]context.Context{ctx, open}}
		p.Find = func(ctx context.Context, q onced.Question) (*onced.Response, error) {
			p.running.Add(1)
			defer p.running.Add(-1)
			return a.Find(ctx, q)
		}
		pollers.names[p.lookupName] = p
		context.AfterFunc(ctx, p.forget)
		if c, ok := keeper.(*Client); ok {
			context.AfterFunc(open, p.forget)
			c.background.run(p.run)
		} else {
			go p.run()
		}
	}
	return nil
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
	for failures := 0; !p.stopped(); {
		pause, err := p.pollOnce(ctx)
		switch {
		case pause < 0 || ctx.Err() != nil:
			return
		case err == nil:
			failures = 0
		default:
			if failures++; failures == 1 {
				p.Log.Warn("client: lookups in the background have paused, because the cluster does not list them; lookups require nodes of this release",
					"name", p.name, "error", err)
			}
			pause = min(minPollPause<<min(failures, 8), maxPollPause)
			pause -= rand.N(pause / 2)
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
		}
	}
}

// pollOnce answers the questions that are due, and returns the pause before the next call. A negative pause means that
// the keeper has no lookups in the background.
func (p *poller) pollOnce(ctx context.Context) (time.Duration, error) {
	limit := maxQuestions - int(p.running.Load())
	if limit <= 0 {
		return minPollPause, nil
	}
	call, cancel := context.WithTimeout(ctx, p.Timeout)
	defer cancel()
	due, err := p.Lookups.Questions(call, onced.QuestionsRequest{Name: p.name, Scope: p.scope, Limit: limit})
	var answers sync.WaitGroup
	for _, q := range due.Questions {
		answers.Go(func() { p.Answer(ctx, q) })
	}
	answers.Wait()
	return due.PollAfter, err
}
