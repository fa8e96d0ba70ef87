package propose

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/onced/onced/fsm/command"
)

// Receive processes a frame from another node and returns the reply. The context must end when the
// other node disconnects. An error means that no command was accepted. It is ErrBadCommand if a
// part of the frame is invalid.
func (p *Proposer) Receive(ctx context.Context, frame []byte) ([]byte, error) {
	arrived := time.Now()
	term, proposals, err := decodeFrame(frame)
	if err != nil {
		return nil, fmt.Errorf("decoding a frame: %w", err)
	}
	leader, _ := p.cfg.Leader.Get()
	now, leading := p.cfg.Clock.Now()
	if !leading || !leader.Self || leader.Term != term {
		return proto.Marshal(&command.Results{Refused: true})
	}
	if len(proposals) == 0 {
		return proto.Marshal(&command.Results{NowMs: now})
	}
	var inTime []*proposal
	for _, c := range proposals {
		if c.expiredAt(now) {
			c.finish(Result{}, ErrTooLate)
		} else {
			inTime = append(inTime, c)
		}
	}
	p.enqueue(inTime)
	p.await(ctx, proposals)
	reply, err := proto.Marshal(p.reply(proposals, arrived))
	if err != nil {
		// An error would mean that no command was accepted. An invalid reply means that the outcome
		// is unknown.
		p.cfg.Logger.Error("encoding the reply to a frame", "error", err)
		return invalidReply, nil
	}
	return reply, nil
}

// invalidReply is not a valid encoding of Results: the value of the first field is missing.
var invalidReply = []byte{0x08}

// reply returns the reply to a frame whose proposals are finished. If it would exceed
// MaxReplyBytes, it reports the remaining results as unknown. When the commands are repeated, fewer
// results have to be sent at a time.
func (p *Proposer) reply(proposals []*proposal, arrived time.Time) *command.Results {
	reply := &command.Results{Results: make([]*command.Result, len(proposals))}
	if now, leading := p.cfg.Clock.Now(); leading {
		reply.NowMs = now
	}
	total := 0
	for i, c := range proposals {
		r := c.result.Result
		size := len(r.GetRow()) + len(r.GetValues())
		switch status := statusOf(c.err); {
		case status != command.ProposalStatus_APPLIED:
			reply.Results[i] = &command.Result{Status: status}
		case total > 0 && total+size > p.cfg.MaxReplyBytes:
			reply.Results[i] = &command.Result{Status: command.ProposalStatus_UNKNOWN}
		default:
			total += size
			reply.Results[i] = r
			if c.result.Index > reply.Index {
				reply.Index, reply.QueueNs = c.result.Index, int64(p.sentAt(c).Sub(arrived))
				reply.CommitNs, reply.ApplyNs = c.result.batch.GetCommitNs(), c.result.batch.GetApplyNs()
			}
		}
	}
	return reply
}
