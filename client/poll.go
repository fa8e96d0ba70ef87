package client

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/remote"
)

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
	operations  bool // the name is that of a named operation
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
func poll(ctx context.Context, keeper onced.Keeper, a *protect.Answerer, name string, scopes []string) error {
	table := tableOf(keeper)
	pollers.Lock()
	defer pollers.Unlock()
	for _, scope := range scopes {
		if err := (onced.QuestionsRequest{Name: name, Scope: scope}).Validate(); err != nil {
			return errors.New(onced.AsProblem(err).Detail)
		}
		if (lookupName{table, name, scope, false}).inUse() {
			return fmt.Errorf("this process already has a lookup named %q in the scope %q; reuse it, or give each kind of operation its own name", name, scope)
		}
	}
	for _, scope := range scopes {
		p := &poller{lookupName: lookupName{table, name, scope, false}, pollOnce: answering(*a, name, scope), maxPause: maxPollPause, log: a.Log}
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
func answering(a protect.Answerer, name, scope string) func(context.Context) (time.Duration, error) {
	var running atomic.Int64 // the lookups that have not returned, even after their time limit
	find := a.Find
	a.Find = func(ctx context.Context, q onced.Question) (*onced.Response, error) {
		running.Add(1)
		defer running.Add(-1)
		return find(ctx, q)
	}
	return func(ctx context.Context) (time.Duration, error) {
		limit := maxQuestions - int(running.Load())
		if limit <= 0 {
			return minPollPause, nil
		}
		call, cancel := context.WithTimeout(ctx, a.Timeout)
		defer cancel()
		due, err := a.Lookups.Questions(call, onced.QuestionsRequest{Name: name, Scope: scope, Limit: limit})
		var answers sync.WaitGroup
		for _, q := range due.Questions {
			answers.Go(func() { a.Answer(ctx, q) })
		}
		answers.Wait()
		return due.PollAfter, err
	}
}
