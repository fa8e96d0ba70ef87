package propose

import (
	"time"

	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/tracehook"
)

// markSent records that a batch has left the queue.
func (p *Proposer) markSent(batch []*proposal) {
	since := max(1, time.Since(p.started))
	for _, c := range batch {
		c.forwarded.Store(!p.leader.Self)
		c.sent.Store(int64(since))
	}
}

// sentAt returns when a proposal left the queue, or the zero time if it has not.
func (p *Proposer) sentAt(c *proposal) time.Time {
	since := time.Duration(c.sent.Load())
	if since == 0 {
		return time.Time{}
	}
	return p.started.Add(since)
}

// describe returns the steps of a proposal that has just finished.
func (p *Proposer) describe(c *proposal, cmd *command.Command, queued time.Time) tracehook.Proposal {
	message, batch := cmd.ProtoReflect(), c.result.batch
	return tracehook.Proposal{
		Command:     string(message.WhichOneof(message.Descriptor().Oneofs().ByName("kind")).Name()),
		Queued:      queued,
		Sent:        p.sentAt(c),
		Finished:    time.Now(),
		Forwarded:   c.forwarded.Load(),
		Failed:      c.err != nil,
		LeaderQueue: time.Duration(batch.GetQueueNs()),
		Commit:      time.Duration(batch.GetCommitNs()),
		Apply:       time.Duration(batch.GetApplyNs()),
	}
}
