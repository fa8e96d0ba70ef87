package propose

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster/internal/clock"
	"github.com/onced/onced/cluster/watch"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/fsm/fsmtest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// sim simulates a cluster with a single log. The tests change the leader and inject faults into the
// network.
type sim struct {
	t     testing.TB
	nodes []*node

	mu          sync.Mutex
	rng         *rand.Rand
	table       *fsmtest.Table
	index       uint64
	term        uint64
	leader      int
	pending     []*pendingEntry // appended, but not committed yet
	commitDelay time.Duration
	syncTime    time.Duration // from an append to the call of Stored
	paused      bool          // no entry is committed
	link        func(from, to int) fault
	applied     []appliedCommand
}

// appliedCommand is a command in the log.
type appliedCommand struct {
	index     uint64
	cmd       *command.Command
	outcome   fsm.Outcome
	entrySize int // the number of commands in its entry
}

// fault describes what happens to a frame.
type fault struct {
	notSent   bool
	delay     time.Duration // before the frame arrives, even if the sender has given up
	loseReply bool
}

type node struct {
	*Proposer
	sim      *sim
	id       int
	clock    *clock.Clock
	leader   *watch.Value[Leader]
	counters *Counters
	retrier  *Retrier
}

// pendingEntry implements Future.
type pendingEntry struct {
	data    []byte
	results *command.Results
	err     error
	done    chan struct{}
}

func (e *pendingEntry) Wait() (*command.Results, error) {
	<-e.done
	return e.results, e.err
}

func newSim(t testing.TB, nodes int, adjust func(*Config)) *sim {
	s := &sim{t: t, rng: rand.New(rand.NewPCG(1, 1)), table: fsmtest.NewTable(), leader: -1}
	for i := range nodes {
		n := &node{sim: s, id: i, clock: clock.New(clock.Config{}), leader: new(watch.Value[Leader]), counters: &Counters{}}
		cfg := Config{Log: n, Forwarder: n, Clock: n.clock, Leader: n.leader, Counters: n.counters}
		if adjust != nil {
			adjust(&cfg)
		}
		n.Proposer = New(cfg)
		n.retrier = NewRetrier(RetrierConfig{Doer: n.Proposer, Leader: n.leader, Counters: n.counters, Logger: slog.New(slog.DiscardHandler)})
		s.nodes = append(s.nodes, n)
	}
	synctest.Wait() // A proposer that is still starting could refuse a command for the lack of a leader.
	return s
}

// close closes every node. The pending entries end with ErrUnknown.
func (s *sim) close() {
	for _, n := range s.nodes {
		n.retrier.Close()
		n.Proposer.Close()
	}
	s.elect(-1)
	for _, n := range s.nodes {
		n.Proposer.Wait()
	}
}

// elect starts a new term with a leader, or without one if leader is -1. A random number of the
// pending entries survives.
func (s *sim) elect(leader int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	survivors := s.rng.IntN(len(s.pending) + 1)
	for i, e := range s.pending {
		if i < survivors {
			s.apply(e)
		}
		e.results, e.err = nil, ErrUnknown
		close(e.done)
	}
	s.pending = nil
	for _, n := range s.nodes {
		n.clock.Resign(s.term)
	}
	s.term++
	s.leader = leader
	for i, n := range s.nodes {
		if leader < 0 {
			n.leader.Set(Leader{Term: s.term})
			continue
		}
		if i == leader {
			n.clock.Lead(s.term, clock.Table{Clock: s.table.Meta().Clock}, []clock.Answer{n.clock.Answer(), n.clock.Answer()}, len(s.nodes))
		}
		n.leader.Set(Leader{Name: fmt.Sprint("n", leader), Addr: strconv.Itoa(leader), Term: s.term, Self: i == leader})
	}
}

// Append implements Log.
func (n *node) Append(data []byte) Future {
	s := n.sim
	e := &pendingEntry{data: data, done: make(chan struct{})}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.leader != n.id {
		e.err = ErrNotApplied
		close(e.done)
		return e
	}
	s.pending = append(s.pending, e)
	time.AfterFunc(s.syncTime, n.Stored)
	if s.commitDelay == 0 {
		s.commit(e)
	} else {
		time.AfterFunc(s.commitDelay, func() {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.commit(e)
		})
	}
	return e
}

// commit applies the pending entries up to e. The caller holds mu.
func (s *sim) commit(e *pendingEntry) {
	if s.paused {
		return
	}
	for i, other := range s.pending {
		if other != e {
			continue
		}
		for _, ready := range s.pending[:i+1] {
			s.apply(ready)
			close(ready.done)
		}
		s.pending = s.pending[i+1:]
		return
	}
}

// pause stops committing entries. resume commits all pending ones.
func (s *sim) pause() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.paused = true
}

func (s *sim) resume() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.paused = false
	if len(s.pending) > 0 {
		s.commit(s.pending[len(s.pending)-1])
	}
}

// apply applies an entry to the table. The caller holds mu.
func (s *sim) apply(e *pendingEntry) {
	entry, err := fsm.DecodeEntry(e.data)
	if err != nil {
		s.t.Errorf("the log contains an invalid entry: %v", err)
		return
	}
	s.index++
	results, err := fsm.Apply(s.table, s.index, entry)
	if err != nil {
		s.t.Errorf("applying an entry: %v", err)
		return
	}
	e.results = &command.Results{Index: s.index}
	for i, r := range results {
		e.results.Results = append(e.results.Results, fsm.EncodeResult(r))
		s.applied = append(s.applied, appliedCommand{s.index, entry.Commands[i], r.Outcome, len(entry.Commands)})
	}
}

// Forward implements Forwarder. The frame arrives even if its sender has given up.
func (n *node) Forward(ctx context.Context, addr string, frame []byte) ([]byte, error) {
	s := n.sim
	to, _ := strconv.Atoi(addr)
	var f fault
	s.mu.Lock()
	if s.link != nil {
		f = s.link(n.id, to)
	}
	s.mu.Unlock()
	if f.notSent {
		return nil, fmt.Errorf("dialing: %w", ErrNotApplied)
	}
	type reply struct {
		data []byte
		err  error
	}
	replies := make(chan reply, 1)
	go func() {
		time.Sleep(f.delay)
		data, err := s.nodes[to].Receive(context.Background(), frame)
		if err != nil {
			err = fmt.Errorf("refused: %w: %w", ErrNotApplied, err)
		}
		if !f.loseReply {
			replies <- reply{data, err}
		}
	}()
	select {
	case r := <-replies:
		return r.data, r.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (s *sim) setLink(link func(from, to int) fault) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.link = link
}

// log returns the commands in the log.
func (s *sim) log() []appliedCommand {
	s.mu.Lock()
	defer s.mu.Unlock()
	return append([]appliedCommand(nil), s.applied...)
}

// row returns the record of a key, or nil.
func (s *sim) row(key string) *fsm.Row {
	s.mu.Lock()
	defer s.mu.Unlock()
	row, _ := s.table.Row(onced.ID{Tenant: "t", Key: onced.Key(key)})
	return row
}

// reserves returns the outcomes of the owner's reserves in the log, without those that were too
// late.
func (s *sim) reserves(owner string) []fsm.Outcome {
	var outcomes []fsm.Outcome
	for _, a := range s.log() {
		if r := a.cmd.GetReserve(); r != nil && r.Owner == owner && a.outcome != fsm.OutcomeLate {
			outcomes = append(outcomes, a.outcome)
		}
	}
	return outcomes
}

// cancels returns the number of the owner's cancels in the log.
func (s *sim) cancels(owner string) int {
	n := 0
	for _, a := range s.log() {
		if c := a.cmd.GetCancel(); c != nil && c.Owner == owner {
			n++
		}
	}
	return n
}

func cmdID(key string) *command.ID { return &command.ID{Tenant: "t", Key: []byte(key)} }

func reserve(key, owner string) *command.Command {
	return &command.Command{Kind: &command.Command_Reserve{Reserve: &command.Reserve{
		Id: cmdID(key), Owner: owner, LeaseMs: 30_000, RetentionMs: 86_400_000,
	}}}
}

func complete(key string, token uint64, bodySize int) *command.Command {
	return &command.Command{Kind: &command.Command_Complete{Complete: &command.Complete{
		Id: cmdID(key), Token: token, Response: &command.Response{Status: 200, Body: make([]byte, bodySize)},
	}}}
}

func expire() *command.Command {
	return &command.Command{Kind: &command.Command_Expire{Expire: &command.Expire{Limit: 10}}}
}

// withTimeout returns a context with a timeout.
func withTimeout(t testing.TB, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), d)
	t.Cleanup(cancel)
	return ctx
}

func outcome(r Result) fsm.Outcome { return fsm.Outcome(r.Result.GetOutcome()) }

// kind returns which of the three results of Do err stands for.
func kind(err error) string {
	switch {
	case err == nil:
		return "applied"
	case errors.Is(err, ErrUnknown) && errors.Is(err, ErrNotApplied):
		return "ambiguous: " + err.Error()
	case errors.Is(err, ErrUnknown):
		return "unknown"
	case errors.Is(err, ErrNotApplied):
		return "not applied"
	}
	return "other: " + err.Error()
}
