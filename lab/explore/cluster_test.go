package explore

import (
	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/protect"
)

// sim is a state of the search that an event is changing.
type sim struct {
	noValues
	noMemos
	world
	progress
	rules  *Scenario
	pool   *pool
	result fsm.Result // of the last command
}

// current returns the key's row, or nil if the key is unused.
func (s *sim) current() *fsm.Row { return s.pool.used(s.row) }

// state returns the record's state.
func (s *sim) state() onced.State { return s.current().StateAt(int64(s.clock())) }

// decide has the state machine decide a call.
func (s *sim) decide(c call) {
	if c.route != s.gap.route {
		s.swapScopes()
		defer s.swapScopes()
	}
	s.apply(s.command(c))
	if s.story != nil {
		s.narrateResult(c)
	}
}

// apply applies one command as a separate log entry, and checks how it changed the record.
func (s *sim) apply(c *command.Command) {
	before, state := s.current(), s.state()
	var err error
	if s.result, err = s.pool.apply(s, s.clock(), c); err != nil {
		s.fail("The state machine stops: %v", err)
		return
	}
	switch row := s.current(); {
	case row == before:
	case state == onced.StateCompleted:
		s.fail("A completed record has changed before the end of its retention.")
	case row != nil && row.Phase == fsm.PhaseCompleted:
		s.checkResponse(row)
	}
}

func (s *sim) checkResponse(row *fsm.Row) {
	response, err := fsm.DecodeResponse(row.Response)
	if err != nil || len(response.Body) != 2 || string(response.Body[:1]) != row.Fingerprint {
		s.fail("The stored response belongs to another payload.")
	} else if response.Body[1] == '0'+foreignAttempt {
		s.fail("The stored response belongs to another account.")
	}
}

// command returns c as a command of the Raft log. It translates each call only once.
func (s *sim) command(c call) *command.Command {
	notAfter := c.notAfter
	c.notAfter, c.sentAt, c.repeated = 0, 0, false
	cmd, ok := s.pool.commands[c]
	if !ok {
		cmd = s.translate(c)
		s.pool.commands[c] = cmd
	}
	cmd.NotAfterMs = int64(notAfter)
	return cmd
}

func (s *sim) translate(c call) (cmd *command.Command) {
	switch token := onced.Token(c.token); c.verb {
	case reserve:
		cmd = fsm.ReserveCommand(s.reserveRequest(c))
	case renew:
		r := onced.RenewRequest{ID: key, Token: token, Lease: millis(s.rules.Lease)}
		if c.confirms {
			r = protect.Confirmation(s.reserveRequest(c), token)
		}
		cmd = fsm.RenewCommand(r)
	case complete:
		cmd = fsm.CompleteCommand(onced.CompleteRequest{ID: key, Token: token, Response: responseOf(c)})
	case report:
		cmd = fsm.CompleteCommand(onced.CompleteRequest{ID: key, Token: token, Unknown: true})
	case release:
		cmd = fsm.ReleaseCommand(onced.ReleaseRequest{ID: key, Token: token})
	case cancel:
		cmd = fsm.CancelCommand(key, ownerNames[c.owner])
	case resolve:
		cmd = fsm.ResolveCommand(onced.ResolveRequest{ID: key, Token: token, Response: responseOf(c)})
	}
	return cmd
}

func (s *sim) reserveRequest(c call) onced.ReserveRequest {
	r := onced.ReserveRequest{
		ID: key, Fingerprint: payloadNames[c.payload], Owner: ownerNames[c.owner], Takeover: onced.Token(c.takeover),
		Lease: millis(s.rules.Lease), Retention: millis(s.rules.Retention), Tombstone: millis(s.rules.Tombstone),
	}
	if s.rules.Retry {
		r.OnLapse = onced.Retry
	}
	if s.rules.Gap != "" {
		claim := s.rules.claim(c.route)
		r.RouteDigest, r.Timeout, r.ProbeAfter = claim.Digest(), millis(s.rules.timeout(c.route)), millis(s.rules.After)
	}
	return r
}

var payloadNames = [...]string{"", "X", "Y"}

// responseOf returns the service's response. Its body names the payload and the attempt that the
// service carried out.
func responseOf(c call) *onced.Response {
	if c.response == 0 {
		return nil
	}
	return &onced.Response{Status: 200, Body: []byte{payloadNames[c.payload][0], '0' + c.response}}
}
