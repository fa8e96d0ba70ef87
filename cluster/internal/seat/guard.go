package seat

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/store"
)

const (
	roundInterval = 2 * time.Second
	roundTimeout  = time.Second
	startTimeout  = 300 * time.Millisecond // so that a member that does not respond hardly delays an ordinary start
	moveTimeout   = 2 * time.Second        // for the old address of a node that moves
)

// Config contains the settings and dependencies of a Guard.
type Config struct {
	ServerID raft.ServerID
	Addr     string            // the advertised address of this node's cluster port
	Peers    map[string]string // the addresses in --peers, by name
	Join     string
	Dir      *store.Dir
	Link     Link // nil for a network on which nodes cannot move
	View     func() View
	Report   func(kind admin.FindingKind, text string) // an empty text ends the finding
}

// View is the state of a node's Raft. It is the zero value before Raft runs.
type View struct {
	Members []raft.Server
	Applied uint64 // read before Members
	Last    uint64 // the index of the last log entry
	Current bool   // the node has caught up, and knows a leader
}

// Guard watches the seats of a cluster for one node.
type Guard struct {
	cfg     Config
	process string
	started time.Time
	wake    chan struct{} // begins the next round early

	mu      sync.Mutex // guards the following fields
	stored  stored
	state   state
	seen    sightings
	tickets map[string]ticket          // the last one from each address
	moved   map[raft.ServerID]presence // the members that are not at their address in the membership
	ownAt   []string                   // where the members had this node in the last round

	addressIndex uint64 // see storedAt
}

// New reads the data directory, and returns a Guard that responds to other nodes.
func New(cfg Config) (*Guard, error) {
	s, err := readStored(cfg.Dir)
	if err != nil {
		return nil, err
	}
	s.id.ServerID = string(cfg.ServerID) // A new directory has no identity yet.
	g := &Guard{
		cfg: cfg, process: rand.Text(), started: time.Now(), wake: make(chan struct{}, 1), stored: s, state: starting,
		seen: sightings{}, tickets: map[string]ticket{}, moved: map[raft.ServerID]presence{},
	}
	if cfg.Link != nil {
		cfg.Link.HandleAny(pathPresence, g.handlePresence)
	}
	return g, nil
}

// Founder reports whether the node had created its cluster and was still alone in it when it started. This excludes a
// cluster that a restore or a recovery has created.
func (g *Guard) Founder() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.stored.founder
}

// StoredMembers returns the members that the data directory had when the node started.
func (g *Guard) StoredMembers() []raft.Server {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.stored.members
}

// Held reports whether the node must not take part in Raft.
func (g *Guard) Held() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.state == held
}

// InPlace reports whether the node is neither held nor moving.
func (g *Guard) InPlace() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.state != held && len(g.stored.record.From) == 0
}

// Locate returns a member with the address at which it is now.
func (g *Guard) Locate(m raft.Server) raft.Server {
	g.mu.Lock()
	defer g.mu.Unlock()
	if p, ok := g.moved[m.ID]; ok {
		m.Address = raft.ServerAddress(p.Address)
	}
	return m
}

// NextChange returns a member with the address that the leader should store next, or false if all addresses are right.
func (g *Guard) NextChange(members []raft.Server) (raft.Server, bool) {
	for _, m := range members {
		want := string(g.Locate(m).Address)
		if m.ID == g.cfg.ServerID {
			want = g.cfg.Addr
		}
		for slices.ContainsFunc(members, func(o raft.Server) bool { return o.ID != m.ID && string(o.Address) == want }) {
			want = respell(want)
		}
		if want != string(m.Address) {
			m.Address = raft.ServerAddress(want)
			return m, true
		}
	}
	return raft.Server{}, false
}

// Enter decides whether the node may take part in Raft. It returns when Raft may start, which for a held node means
// without connections. A held node that could elect itself waits until ctx ends.
func (g *Guard) Enter(ctx context.Context) error {
	if g.cfg.Link == nil {
		return nil
	}
	g.mu.Lock()
	s := g.stored
	g.mu.Unlock()
	var replies replies
	if s.home() != "" {
		timeout := startTimeout
		if !same(s.home(), g.cfg.Addr) || len(s.record.From) > 0 {
			timeout = moveTimeout
		}
		replies = g.survey(ctx, timeout)
	}
	if err := context.Cause(ctx); err != nil {
		return err
	}
	if err := g.update(replies, g.decideAtStart); err != nil {
		return err
	}
	if g.Held() && s.onlyVoter(s.members) {
		return g.Watch(ctx)
	}
	return nil
}

// Watch repeats the exchange with the other nodes. It returns the cause of ctx, or an error of the data directory.
func (g *Guard) Watch(ctx context.Context) error {
	if g.cfg.Link == nil {
		return nil
	}
	ticker := time.NewTicker(roundInterval)
	defer ticker.Stop()
	for {
		replies := g.survey(ctx, roundTimeout)
		if err := context.Cause(ctx); err != nil {
			return err
		}
		if err := g.update(replies, g.decideWhileRunning); err != nil {
			return err
		}
		select {
		case <-ticker.C:
		case <-g.wake:
		case <-ctx.Done():
		}
	}
}

// update draws the conclusions from a round. It calls decide with the lock held, and stores the record that it returns.
func (g *Guard) update(r replies, decide func(replies, View) (state, store.AddressRecord)) error {
	g.mu.Lock()
	view := g.view()
	next, record := decide(r, view)
	old := g.stored.record
	g.mu.Unlock()
	if next == held {
		g.cfg.Link.SuspendRaft()
	}
	if record.Address != old.Address || record.CopyOf != old.CopyOf || record.Founder != old.Founder || !slices.Equal(record.From, old.From) {
		if err := g.cfg.Dir.SetAddressRecord(record); err != nil {
			return err
		}
	}
	g.mu.Lock()
	g.state, g.stored.record = next, record
	g.seen.forget(g.now())
	g.locateMembers(r, view.Members)
	copied, moved := g.describeCopies(view.Members), g.describeMoves(r, view.Members)
	g.mu.Unlock()
	g.cfg.Report(admin.FindingCopiedNode, copied)
	g.cfg.Report(admin.FindingMovedNode, moved)
	return nil
}

// view returns the state of Raft, or that of the data directory before Raft runs. The caller holds the lock.
func (g *Guard) view() View {
	if v := g.cfg.View(); len(v.Members) > 0 {
		return v
	}
	return View{Members: g.stored.members, Last: g.stored.last}
}

func (g *Guard) now() time.Duration { return time.Since(g.started) }

// own returns the presence of this process. The caller holds the lock.
func (g *Guard) own(clusterID string) presence {
	return presence{
		ClusterID: clusterID, ServerID: g.cfg.ServerID, Address: g.cfg.Addr, Process: g.process, State: g.state,
		From: g.stored.record.From, CopyOf: g.stored.record.CopyOf,
	}
}

func (g *Guard) clusterID() string {
	id, _ := g.cfg.Dir.Identity()
	return id.ClusterID
}

// note records a message from a process of this cluster, and reports whether it is news. The caller holds the lock.
func (g *Guard) note(p presence, alive time.Duration) bool {
	return p.Process != "" && p.Process != g.process && g.seen.add(p, alive, g.now())
}

func (g *Guard) handlePresence(_ context.Context, request []byte) ([]byte, error) {
	var caller presence
	if err := json.Unmarshal(request, &caller); err != nil {
		return nil, fmt.Errorf("decoding the request: %w", err)
	}
	clusterID := g.clusterID()
	g.mu.Lock()
	defer g.mu.Unlock()
	response := g.own(clusterID)
	if caller.ClusterID != clusterID || clusterID == "" {
		return json.Marshal(response)
	}
	var alive time.Duration
	if caller.Ticket.Process == g.process {
		alive = caller.Ticket.At
	}
	if g.note(caller, alive) {
		select {
		case g.wake <- struct{}{}:
		default:
		}
	}
	response.Ticket = ticket{g.process, g.now()}
	if g.state == seated {
		view := g.view()
		response.CallerAt, response.Applied = addressOf(view.Members, caller.ServerID), view.Applied
		if p, ok := g.moved[caller.ServerID]; ok {
			response.CallerAt = p.Address
		}
	}
	return json.Marshal(response)
}

// replies are the responses of this cluster's nodes in one round, by the canonical address that was called.
type replies map[string]presence

// survey calls every address at which a member may be. If a member has this node somewhere else, it calls all of them again,
// together with that address. The member's view may have been a moment too old.
func (g *Guard) survey(ctx context.Context, timeout time.Duration) replies {
	r := g.callAll(ctx, timeout)
	g.mu.Lock()
	g.ownAt = r.callerAt()
	elsewhere := slices.ContainsFunc(g.ownAt, func(addr string) bool { return !same(addr, g.cfg.Addr) && !contains(g.stored.record.From, addr) })
	g.mu.Unlock()
	if elsewhere {
		return g.callAll(ctx, timeout)
	}
	return r
}

func (g *Guard) callAll(ctx context.Context, timeout time.Duration) replies {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	clusterID := g.clusterID()
	var calls sync.WaitGroup
	r := replies{}
	g.mu.Lock()
	targets := g.targets()
	maps.DeleteFunc(g.tickets, func(addr string, _ ticket) bool { return !contains(targets, addr) })
	for _, addr := range targets {
		request, sent := g.own(clusterID), g.now()
		request.Ticket = g.tickets[addr]
		calls.Go(func() {
			p, err := exchange(ctx, g.cfg.Link, addr, request)
			if err != nil || p.ClusterID != clusterID {
				return
			}
			g.mu.Lock()
			defer g.mu.Unlock()
			r[addr], g.tickets[addr] = p, p.Ticket
			g.note(p, sent)
		})
	}
	g.mu.Unlock()
	calls.Wait()
	return r
}

// targets returns the addresses for a round. The caller holds the lock.
func (g *Guard) targets() []string {
	members := g.view().Members
	addrs := slices.Concat(g.ownAt, g.stored.record.From)
	for _, m := range members {
		if m.ID == g.cfg.ServerID {
			continue
		}
		addrs = append(addrs, string(m.Address), g.moved[m.ID].Address, g.cfg.Peers[nameOf(m.ID)])
		for _, p := range g.seen.of(m.ID) {
			addrs = append(addrs, p.Address)
		}
	}
	addrs = slices.DeleteFunc(addrs, func(addr string) bool { return same(addr, g.cfg.Addr) })
	if g.state != seated {
		addrs = slices.Concat(addrs, g.stored.earlier(), []string{g.cfg.Addr})
	}
	if g.state != seated || len(g.stored.record.From) > 0 {
		addrs = append(addrs, g.cfg.Join)
	}
	return distinct(addrs)
}

// callerAt returns the addresses at which the members have this node.
func (r replies) callerAt() (addrs []string) {
	for _, p := range r {
		addrs = append(addrs, p.CallerAt)
	}
	return distinct(addrs)
}
