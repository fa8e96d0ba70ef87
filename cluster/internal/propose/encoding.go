package propose

import (
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
)

// Field numbers in command.proto. Entries and frames are assembled from encoded commands, which
// saves encoding them twice. A test compares the result with the generated code.
const (
	entryVersion  = protowire.Number(1)
	entryStamp    = protowire.Number(2)
	entryCommands = protowire.Number(3)
	entryLag      = protowire.Number(4)

	frameTerm     = protowire.Number(1)
	frameCommands = protowire.Number(2)

	commandNotAfter = protowire.Number(1)
)

// encodeEntry encodes a batch as a log entry with the cluster's time now, in milliseconds. It
// returns the proposals in the entry, and finishes those whose deadline has passed or whose frame
// is of another term. local is this node's time at now.
func encodeEntry(version uint32, term uint64, now, lag int64, local time.Time, batch []*proposal) ([]byte, []*proposal) {
	data := make([]byte, 0, encodedSize(batch))
	data = appendVarint(data, entryVersion, uint64(version))
	data = appendVarint(data, entryStamp, uint64(now))
	kept := batch[:0]
	for _, c := range batch {
		left := c.deadline.Sub(local).Milliseconds()
		switch {
		case c.frameTerm != 0 && c.frameTerm != term:
			c.finish(Result{}, ErrNoLeader)
		case c.frameTerm == 0 && left < 0, c.frameTerm != 0 && c.expiredAt(now):
			c.finish(Result{}, ErrTooLate)
		default:
			data = appendCommand(data, entryCommands, c, now+left)
			kept = append(kept, c)
		}
	}
	return appendVarint(data, entryLag, protowire.EncodeZigZag(lag)), kept
}

// encodeFrame encodes a batch as a frame for the leader, whose time is at least now. It returns the
// proposals in the frame, and finishes those whose deadline has passed or that came in a frame
// themselves. local is this node's time at now.
func encodeFrame(term uint64, now int64, local time.Time, batch []*proposal) ([]byte, []*proposal) {
	data := appendVarint(make([]byte, 0, encodedSize(batch)), frameTerm, term)
	kept := batch[:0]
	for _, c := range batch {
		left := c.deadline.Sub(local).Milliseconds()
		switch {
		case c.frameTerm != 0: // this node was the leader when the frame arrived
			c.finish(Result{}, ErrNoLeader)
		case left < 0:
			c.finish(Result{}, ErrTooLate)
		default:
			data = appendCommand(data, frameCommands, c, now+left)
			kept = append(kept, c)
		}
	}
	return data, kept
}

// encodedSize returns an upper bound for the size of an entry or frame.
func encodedSize(batch []*proposal) int {
	n := 32
	for _, c := range batch {
		n += c.size() + overhead
	}
	return n
}

func appendVarint(b []byte, field protowire.Number, v uint64) []byte {
	return protowire.AppendVarint(protowire.AppendTag(b, field, protowire.VarintType), v)
}

// appendCommand appends a command as an element of a repeated field. A command from a frame keeps
// its own not_after.
func appendCommand(b []byte, field protowire.Number, c *proposal, notAfter int64) []byte {
	b = protowire.AppendTag(b, field, protowire.BytesType)
	if c.frameTerm != 0 {
		return protowire.AppendBytes(b, c.encoded)
	}
	size := protowire.SizeTag(commandNotAfter) + protowire.SizeVarint(uint64(notAfter)) + len(c.encoded)
	b = protowire.AppendVarint(b, uint64(size))
	b = appendVarint(b, commandNotAfter, uint64(notAfter))
	return append(b, c.encoded...)
}

// expiredAt reports whether the deadline of a command from a frame has passed at now, in cluster
// time.
func (p *proposal) expiredAt(now int64) bool { return p.notAfter != 0 && p.notAfter < now }

// decodeFrame returns the commands of a frame as one group. It rejects the whole frame if a part of
// it is invalid or unknown to this release, because such a command in the log would stop every
// node.
func decodeFrame(data []byte) (term uint64, proposals []*proposal, err error) {
	frame := new(command.Frame)
	if err := proto.Unmarshal(data, frame); err != nil {
		return 0, nil, fmt.Errorf("%w: %w", ErrBadCommand, err)
	}
	if len(frame.ProtoReflect().GetUnknown()) > 0 || frame.Term == 0 {
		return 0, nil, fmt.Errorf("%w: the frame has no term, or unknown fields", ErrBadCommand)
	}
	encoded, err := splitFrame(data)
	if err != nil || len(encoded) != len(frame.Commands) {
		return 0, nil, fmt.Errorf("%w: splitting the frame: %v", ErrBadCommand, err)
	}
	g := newGroup(len(encoded))
	block := make([]proposal, len(encoded))
	proposals = make([]*proposal, len(encoded))
	for i, cmd := range frame.Commands {
		if cmd.Kind == nil || len(cmd.ProtoReflect().GetUnknown()) > 0 {
			return 0, nil, fmt.Errorf("%w: this release does not know the kind of command %d", ErrBadCommand, i)
		}
		proposals[i] = &block[i]
		*proposals[i] = proposal{group: g, encoded: encoded[i], notAfter: cmd.NotAfterMs, frameTerm: frame.Term}
		proposals[i].classify(cmd)
	}
	return frame.Term, proposals, nil
}

// splitFrame returns the encoded commands of a frame.
func splitFrame(data []byte) ([][]byte, error) {
	var out [][]byte
	for len(data) > 0 {
		number, kind, n := protowire.ConsumeTag(data)
		if n < 0 {
			return nil, protowire.ParseError(n)
		}
		data = data[n:]
		if n = protowire.ConsumeFieldValue(number, kind, data); n < 0 {
			return nil, protowire.ParseError(n)
		}
		if number == frameCommands && kind == protowire.BytesType {
			encoded, _ := protowire.ConsumeBytes(data)
			out = append(out, encoded)
		}
		data = data[n:]
	}
	return out, nil
}

// resultError returns the error that a command's result stands for, or nil if the command was
// applied.
func resultError(r *command.Result) error {
	switch r.Status {
	case command.ProposalStatus_APPLIED:
		if fsm.Outcome(r.Outcome) == fsm.OutcomeLate {
			return ErrTooLate
		}
		return nil
	case command.ProposalStatus_NOT_APPLIED:
		return ErrNoLeader
	case command.ProposalStatus_OVERLOADED:
		return ErrOverloaded
	case command.ProposalStatus_TOO_LATE:
		return ErrTooLate
	}
	return ErrUnknown // or a status of a newer release
}

// statusOf returns the status for an error of a proposal.
func statusOf(err error) command.ProposalStatus {
	switch {
	case err == nil:
		return command.ProposalStatus_APPLIED
	case errors.Is(err, ErrOverloaded):
		return command.ProposalStatus_OVERLOADED
	case errors.Is(err, ErrTooLate):
		return command.ProposalStatus_TOO_LATE
	case errors.Is(err, ErrNotApplied):
		return command.ProposalStatus_NOT_APPLIED
	}
	return command.ProposalStatus_UNKNOWN
}
