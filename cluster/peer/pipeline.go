package peer

import (
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// repeatEvery is the interval at which a pipeline repeats a message that contains nothing new.
const repeatEvery = 100 * time.Millisecond

// pipeline wraps the library's pipeline, which replicates entries to a follower, to fix two
// problems. Only the goroutine that sends uses it.
//
// First, the library sends on one goroutine and reads the responses on another. The reader stops at
// the first response that is not a success. If the pipeline is full at that moment, the sender
// waits forever, so that the follower gets no more entries and Raft cannot shut down. Because a
// response takes no longer than the transport's timeout, the wrapper closes the pipeline after
// twice that time, unless a large message is still in flight. The library then continues without it.
//
// Second, the library sends the commit index after each CommitTimeout, even if it has not changed.
// With a short CommitTimeout, this causes most of the work of an idle cluster. The wrapper skips
// such messages, except for one in repeatEvery, which detects broken connections and newer terms.
// Heartbeats do not use the pipeline.
type pipeline struct {
	raft.AppendPipeline
	maxWait time.Duration
	isBusy  func() bool   // reports whether a large message is in flight
	sending atomic.Uint64 // the number of the message that is being sent, or 0
	sent    uint64        // the number of messages

	commitIndex uint64    // of the last message
	sentAt      time.Time // when the last message was sent; zero before the first one
}

// AppendEntries implements raft.AppendPipeline.
func (p *pipeline) AppendEntries(args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	now := time.Now()
	if len(args.Entries) == 0 && args.LeaderCommitIndex == p.commitIndex && now.Sub(p.sentAt) < repeatEvery {
		return skipped{args, resp, now}, nil
	}
	p.commitIndex, p.sentAt = args.LeaderCommitIndex, now
	p.sent++
	p.sending.Store(p.sent)
	defer p.sending.Store(0)
	defer p.closeIfStuck(p.sent).Stop()
	return p.AppendPipeline.AppendEntries(args, resp)
}

// closeIfStuck closes the pipeline if it is still sending the message after maxWait.
func (p *pipeline) closeIfStuck(message uint64) *time.Timer {
	return time.AfterFunc(p.maxWait, func() {
		switch {
		case p.sending.Load() != message:
		case p.isBusy():
			p.closeIfStuck(message)
		default:
			_ = p.Close() // Close always returns nil
		}
	})
}

// skipped is the future of a message that was not sent. The library does not wait for it, because
// it reads responses from the pipeline's Consumer.
type skipped struct {
	args  *raft.AppendEntriesRequest
	resp  *raft.AppendEntriesResponse
	start time.Time
}

func (skipped) Error() error                            { return nil }
func (s skipped) Start() time.Time                      { return s.start }
func (s skipped) Request() *raft.AppendEntriesRequest   { return s.args }
func (s skipped) Response() *raft.AppendEntriesResponse { return s.resp }
