package propose

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/redistable"
	"github.com/onced/onced/internal/stored"
)

// Result is the result of a command.
type Result struct {
	*command.Result
	Index uint64 // the log entry that contains the command or, for a forwarded one, the last entry of its frame

	batch *command.Results // of the entry or frame, for its durations
}

// proposal is a command on its way to the log.
type proposal struct {
	group     *group
	encoded   []byte    // the encoded command, which includes not_after only if it came in a frame
	isReserve bool      // counts against ReserveLimit
	exclusive bool      // must be the only command of its entry
	deadline  time.Time // on this node's clock; not set if the command came in a frame
	notAfter  int64     // in cluster time; only set if the command came in a frame
	frameTerm uint64    // the term of the frame that contained the command, or 0 if the caller is on this node

	next, prev *proposal // in the queue; guarded by queue.mu, like queued
	queued     bool

	// These fields are for traces. They are atomic because a caller can give up at any time.
	forwarded atomic.Bool
	sent      atomic.Int64 // when it left the queue, in nanoseconds since Proposer.started, or 0

	finished bool // guarded by group.mu, like result and err
	result   Result
	err      error
}

// group is a set of proposals that one caller waits for.
type group struct {
	done chan struct{} // closed when all proposals are finished

	mu         sync.Mutex
	unfinished int // guarded by mu
}

func newGroup(size int) *group { return &group{done: make(chan struct{}), unfinished: size} }

// finish sets the result of a proposal. Only the first call has an effect.
func (p *proposal) finish(result Result, err error) {
	g := p.group
	g.mu.Lock()
	defer g.mu.Unlock()
	if p.finished {
		return
	}
	p.finished, p.result, p.err = true, result, err
	if g.unfinished--; g.unfinished == 0 {
		close(g.done)
	}
}

func finishAll(proposals []*proposal, err error) {
	for _, p := range proposals {
		p.finish(Result{}, err)
	}
}

// overhead is the number of bytes that a command needs in an entry or frame, in addition to its own
// encoding.
const overhead = 16

func (p *proposal) size() int { return len(p.encoded) + overhead }

// newProposal encodes cmd. This happens on the caller's goroutine, so that the one that creates the
// batches only copies.
func newProposal(cmd *command.Command, deadline time.Time) (*proposal, error) {
	if cmd.GetKind() == nil {
		return nil, fmt.Errorf("%w: it has no kind", ErrBadCommand)
	}
	if cmd.NotAfterMs != 0 {
		return nil, fmt.Errorf("%w: only the proposer sets not_after", ErrBadCommand)
	}
	encoded, err := proto.Marshal(cmd)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrBadCommand, err)
	}
	p := &proposal{group: newGroup(1), encoded: encoded, deadline: deadline}
	p.classify(cmd)
	return p, nil
}

func (p *proposal) classify(cmd *command.Command) {
	p.isReserve = mayBeginWork(cmd)
	p.exclusive = cmd.GetExpire() != nil
}

// mayBeginWork reports whether cmd has nothing that shows it to be a part of a running operation.
// The leader receives only commands from the other nodes, so it cannot ask package intake.
func mayBeginWork(cmd *command.Command) bool {
	if r := cmd.GetReserve(); r != nil {
		return r.Step == nil &&
			r.Pays.GetToken() == 0 &&
			r.Operation.GetResume() == 0 &&
			r.Id.GetScope() != stored.InternalScope
	}
	if v := cmd.GetWriteValues(); v != nil {
		return !slices.ContainsFunc(v.Writes, func(w *command.ValueWrite) bool { return w.Conditions&uint32(redistable.IfAbsent) == 0 })
	}
	return cmd.GetImport() != nil
}
