package propose

import (
	"bytes"
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/lab/testenv"
)

// newFrame encodes a frame with the generated code.
func newFrame(t *testing.T, term uint64, cmds ...*command.Command) []byte {
	t.Helper()
	data, err := proto.Marshal(&command.Frame{Term: term, Commands: cmds})
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// receive passes a frame to a node and decodes the reply.
func receive(t *testing.T, n *node, frame []byte) *command.Results {
	t.Helper()
	reply, err := n.Receive(context.Background(), frame)
	if err != nil {
		t.Fatal(err)
	}
	results := new(command.Results)
	if err := proto.Unmarshal(reply, results); err != nil {
		t.Fatal(err)
	}
	return results
}

// TestEncoding compares frames and entries with the generated code, and checks which commands are
// left out.
func TestEncoding(t *testing.T) {
	now := time.Now()
	local, err := newProposal(reserve("a", "o"), now.Add(2*time.Second))
	if err != nil {
		t.Fatal(err)
	}
	late, _ := newProposal(reserve("late", "o"), now.Add(-time.Second))
	frame, kept := encodeFrame(7, 5000, now, []*proposal{local, late})
	got := new(command.Frame)
	if err := proto.Unmarshal(frame, got); err != nil {
		t.Fatal(err)
	}
	sent := reserve("a", "o")
	sent.NotAfterMs = 7000
	if diff := cmp.Diff(&command.Frame{Term: 7, Commands: []*command.Command{sent}}, got, protocmp.Transform()); diff != "" {
		t.Errorf("frame (-want +got):\n%s", diff)
	}
	if len(kept) != 1 || !errors.Is(late.err, ErrTooLate) {
		t.Errorf("got %d commands in the frame and the error %v for the late one", len(kept), late.err)
	}

	term, forwarded, err := decodeFrame(frame)
	if err != nil || term != 7 || len(forwarded) != 1 {
		t.Fatalf("decodeFrame() = %d, %d commands, %v", term, len(forwarded), err)
	}
	otherTerm := &proposal{group: newGroup(1), frameTerm: 6, encoded: forwarded[0].encoded}
	own, _ := newProposal(complete("b", 3, 5), now.Add(time.Second))
	entry, kept := encodeEntry(fsm.Version, 7, 6500, -3, now, []*proposal{forwarded[0], otherTerm, own})
	ownSent := complete("b", 3, 5)
	ownSent.NotAfterMs = 7500
	want := &command.Entry{Version: fsm.Version, StampMs: 6500, LagMs: -3, Commands: []*command.Command{sent, ownSent}}
	decoded, err := fsm.DecodeEntry(entry)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want, decoded, protocmp.Transform()); diff != "" {
		t.Errorf("entry (-want +got):\n%s", diff)
	}
	if len(kept) != 2 || !errors.Is(otherTerm.err, ErrNoLeader) {
		t.Errorf("got %d commands in the entry and the error %v for the one from another term", len(kept), otherTerm.err)
	}
	_, forwarded, _ = decodeFrame(frame)
	late, _ = newProposal(reserve("late", "o"), now.Add(-time.Second))
	if _, kept := encodeEntry(fsm.Version, 7, 7001, 0, now, []*proposal{forwarded[0], late}); len(kept) != 0 || !errors.Is(forwarded[0].err, ErrTooLate) || !errors.Is(late.err, ErrTooLate) {
		t.Errorf("got %d late commands in the entry, with the errors %v and %v", len(kept), forwarded[0].err, late.err)
	}
}

func TestReceiveChecksTerm(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		s := newSim(t, 2, nil)
		defer s.close()
		s.elect(0)
		s.elect(1)
		s.elect(0) // term 3
		synctest.Wait()
		for name, tc := range map[string]struct {
			n       *node
			term    uint64
			refused bool
		}{
			"current term":                  {s.nodes[0], 3, false},
			"older term of the same leader": {s.nodes[0], 1, true},
			"future term":                   {s.nodes[0], 4, true},
			"current term, not its leader":  {s.nodes[1], 3, true},
		} {
			results := receive(t, tc.n, newFrame(t, tc.term, reserve(name, name)))
			if results.Refused != tc.refused {
				t.Errorf("%s: refused = %t, want %t", name, results.Refused, tc.refused)
			}
			if inLog := len(s.reserves(name)) > 0; inLog == tc.refused {
				t.Errorf("%s: in the log = %t", name, inLog)
			}
			if results.Refused && (results.NowMs != 0 || len(results.Results) != 0) {
				t.Errorf("%s: got a refusal with other fields: %v", name, results)
			}
		}
		if got := receive(t, s.nodes[0], newFrame(t, 3)); got.NowMs != time.Now().UnixMilli() {
			t.Errorf("empty frame: got the time %d, want %d", got.NowMs, time.Now().UnixMilli())
		}
	})
}

// TestInvalidFrames checks that no command of an invalid frame reaches the log, where it would stop
// every node.
func TestInvalidFrames(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		s := newSim(t, 1, nil)
		defer s.close()
		s.elect(0)
		valid := newFrame(t, 1, reserve("k", "o"))
		newer := reserve("k", "o")
		newer.ProtoReflect().SetUnknown([]byte{0xf8, 0x07, 0x01}) // field 127
		for name, frame := range map[string][]byte{
			"empty": {}, "no term": newFrame(t, 0, reserve("k", "o")), "truncated": valid[:len(valid)-1],
			"no kind": newFrame(t, 1, &command.Command{}), "unknown kind": newFrame(t, 1, reserve("k", "p"), newer),
			"unknown field": append(bytes.Clone(valid), 0xf8, 0x07, 0x01),
			"not protobuf":  []byte("GET / HTTP/1.1\r\n"),
		} {
			if _, err := s.nodes[0].Receive(context.Background(), frame); !errors.Is(err, ErrBadCommand) {
				t.Errorf("%s: got the error %v, want ErrBadCommand", name, err)
			}
		}
		if len(s.log()) != 0 {
			t.Errorf("got %d commands in the log, want none", len(s.log()))
		}
	})
}

// TestForwardedOnce checks that a node never forwards the commands of a frame. If it is no longer
// the leader, it refuses them.
func TestForwardedOnce(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		s := newSim(t, 3, func(c *Config) { c.MaxEntries, c.MaxFrames, c.MaxBatch = 1, 1, 1 })
		defer s.close()
		s.elect(0)
		s.pause()
		s.setLink(func(int, int) fault { return fault{delay: 2 * time.Second} })
		for _, owner := range []string{"in flight", "queued"} { // the second one will be forwarded first
			go s.nodes[0].Do(withTimeout(t, time.Minute), reserve(owner, owner))
			synctest.Wait()
		}
		start := time.Now()
		results := make(chan *command.Results, 1)
		go func() { results <- receive(t, s.nodes[0], newFrame(t, 1, reserve("k", "from a frame"))) }()
		synctest.Wait()
		s.nodes[0].leader.Set(Leader{Name: "n1", Addr: "1", Term: 2})
		if r := <-results; r.Results[0].Status != command.ProposalStatus_NOT_APPLIED || time.Since(start) != 0 {
			t.Errorf("after %s: got %v, want NOT_APPLIED immediately", time.Since(start), r)
		}
		s.elect(1)
		s.resume()
		time.Sleep(time.Minute)
		if frame, own := len(s.reserves("from a frame")), len(s.reserves("queued")); frame != 0 || own != 1 {
			t.Errorf("the log contains the command from the frame %d times and the node's own command %d times, want 0 and 1", frame, own)
		}

		// encodeFrame also refuses such a command, in case it is taken from the queue before the
		// change is noticed.
		c := &proposal{group: newGroup(1), frameTerm: 1}
		if _, kept := encodeFrame(2, 1, time.Now(), []*proposal{c}); len(kept) != 0 || !errors.Is(c.err, ErrNoLeader) {
			t.Errorf("encodeFrame kept the command of a frame: %v", c.err)
		}
	})
}

func TestReplyStatus(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		s := newSim(t, 1, func(c *Config) { c.MaxEntries, c.ReserveLimit = 1, QueueLimit{Commands: 1, Bytes: 1 << 20} })
		defer s.close()
		s.elect(0)
		late := reserve("late", "late")
		late.NotAfterMs = time.Now().UnixMilli() - 1
		inTime := reserve("a", "a")
		inTime.NotAfterMs = time.Now().UnixMilli() + 1
		var got []command.ProposalStatus
		for _, r := range receive(t, s.nodes[0], newFrame(t, 1, late, inTime, reserve("b", "b"), complete("c", 1, 1))).Results {
			got = append(got, r.Status)
		}
		want := []command.ProposalStatus{command.ProposalStatus_TOO_LATE, command.ProposalStatus_APPLIED, command.ProposalStatus_OVERLOADED, command.ProposalStatus_APPLIED}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("status (-want +got):\n%s", diff)
		}
		for _, status := range []command.ProposalStatus{0, 1, 2, 3, 4} {
			if got := statusOf(resultError(&command.Result{Status: status})); got != status {
				t.Errorf("status %v becomes %v on the follower", status, got)
			}
		}
		if err := resultError(&command.Result{Status: 99}); !errors.Is(err, ErrUnknown) {
			t.Errorf("status of a newer release: got the error %v, want ErrUnknown", err)
		}
	})
}

// TestSenderDisconnects checks that the queued commands of a frame are removed when its sender
// disconnects.
func TestSenderDisconnects(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		s := newSim(t, 1, func(c *Config) { c.MaxEntries = 1 })
		defer s.close()
		s.elect(0)
		s.pause()
		go s.nodes[0].Do(withTimeout(t, time.Minute), reserve("first", "first"))
		synctest.Wait()
		ctx, disconnect := context.WithCancel(t.Context())
		go s.nodes[0].Receive(ctx, newFrame(t, 1, reserve("k", "gone")))
		synctest.Wait()
		disconnect()
		synctest.Wait()
		s.resume()
		synctest.Wait()
		if len(s.reserves("gone")) != 0 {
			t.Error("the command is in the log")
		}
	})
}

// TestLargeReply checks that results beyond MaxReplyBytes are reported as unknown, and that they
// arrive after a repetition.
func TestLargeReply(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		s := newSim(t, 2, func(c *Config) { c.MaxReplyBytes = 3000 })
		defer s.close()
		s.elect(0)
		var duplicates []*command.Command
		for _, key := range []string{"a", "b", "c"} {
			r, err := s.nodes[0].Do(t.Context(), reserve(key, key))
			if err != nil {
				t.Fatal(err)
			}
			reserved, _ := fsm.DecodeResult(r.Result)
			if _, err := s.nodes[0].Do(t.Context(), complete(key, reserved.Row.Token, 2000)); err != nil {
				t.Fatal(err)
			}
			duplicates = append(duplicates, reserve(key, key+"2"))
		}
		got := receive(t, s.nodes[0], newFrame(t, 1, duplicates...)).Results
		if got[0].Status != command.ProposalStatus_APPLIED || got[1].Status != command.ProposalStatus_UNKNOWN || got[2].Status != command.ProposalStatus_UNKNOWN {
			t.Errorf("got the status %v, %v, %v; want APPLIED and twice UNKNOWN", got[0].Status, got[1].Status, got[2].Status)
		}
		for _, cmd := range duplicates {
			r, err := s.nodes[1].retrier.Submit(withTimeout(t, time.Minute), cmd, CallerOwner)
			if err != nil || outcome(r) != fsm.OutcomeReplayed {
				t.Errorf("replay through a follower: got %v, %v", outcome(r), err)
			}
		}
	})
}

func TestForwardFaults(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		s := newSim(t, 2, nil)
		defer s.close()
		s.elect(1)
		n := s.nodes[0]
		if _, err := n.Do(t.Context(), reserve("k", "o")); err != nil {
			t.Fatal(err)
		}
		s.setLink(func(int, int) fault { return fault{notSent: true} })
		if _, err := n.Do(t.Context(), reserve("k", "not sent")); kind(err) != "not applied" || len(s.reserves("not sent")) != 0 {
			t.Errorf("frame not sent: got the error %v, want ErrNotApplied", err)
		}
		s.setLink(func(int, int) fault { return fault{loseReply: true} })
		if _, err := n.Do(withTimeout(t, time.Second), reserve("k", "lost")); kind(err) != "unknown" || len(s.reserves("lost")) != 1 {
			t.Errorf("lost reply: got the error %v, want ErrUnknown", err)
		}
		s.elect(1) // the leader's time is unknown in the new term
		if _, err := n.Do(withTimeout(t, time.Second), reserve("k", "no time")); kind(err) != "not applied" && kind(err) != "unknown" {
			t.Errorf("lost reply with the leader's time: got the error %v", err)
		}
		if len(s.reserves("no time")) != 0 {
			t.Error("a command was sent without a deadline")
		}
	})
}

// TestForwardToFollower forwards to a node that is not the leader, without and with a known time.
func TestForwardToFollower(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		s := newSim(t, 2, nil)
		defer s.close()
		frames := 0
		s.setLink(func(int, int) fault { frames++; return fault{} })
		n := s.nodes[0]
		n.leader.Set(Leader{Name: "n1", Addr: "1", Term: 5})
		for range 2 {
			if _, err := n.Do(t.Context(), reserve("k", "o")); kind(err) != "not applied" {
				t.Errorf("got the error %v, want ErrNotApplied", err)
			}
			n.leaderTime.update(5, time.Now().UnixMilli(), time.Now())
		}
		if frames != 2 {
			t.Errorf("sent %d frames, want 2", frames)
		}
	})
}

// TestNewLeaderEndsFrames checks that callers do not wait for a leader that hangs after another one
// was elected.
func TestNewLeaderEndsFrames(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		s := newSim(t, 3, nil)
		defer s.close()
		s.elect(1)
		s.pause()
		start := time.Now()
		errs := make(chan error, 1)
		go func() { _, err := s.nodes[0].Do(withTimeout(t, time.Minute), reserve("k", "o")); errs <- err }()
		time.Sleep(100 * time.Millisecond)
		s.nodes[0].leader.Set(Leader{Name: "n2", Addr: "2", Term: 2})
		if err := <-errs; kind(err) != "unknown" || time.Since(start) != 100*time.Millisecond {
			t.Errorf("after %s: got the error %v, want ErrUnknown immediately", time.Since(start), err)
		}
	})
}

// TestDelayedFrame delays a frame in the network. If it arrives after the caller's deadline, it
// must not be applied, even though the leader and the term are the same.
func TestDelayedFrame(t *testing.T) {
	for _, tc := range []struct {
		name           string
		delay, timeout time.Duration
		applied        bool
	}{
		{"in time", 900 * time.Millisecond, time.Second, true},
		{"just too late", 1100 * time.Millisecond, time.Second, false},
		{"an hour too late", time.Hour, time.Second, false},
		{"later than RequestTimeout", 11 * time.Second, time.Hour, false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) {
				s := newSim(t, 2, nil)
				defer s.close()
				s.elect(1)
				n := s.nodes[0]
				if _, err := n.Do(t.Context(), reserve("before", "before")); err != nil { // so that the leader's time is known
					t.Fatal(err)
				}
				time.Sleep(5 * time.Second)
				s.setLink(func(int, int) fault { return fault{delay: tc.delay} })
				_, err := n.Do(withTimeout(t, tc.timeout), reserve("k", "delayed"))
				time.Sleep(2 * time.Hour)
				if applied := len(s.reserves("delayed")) == 1; applied != tc.applied || applied != (err == nil) {
					t.Errorf("applied = %t, and the caller got the error %v", applied, err)
				}
			})
		})
	}
}

func TestInvalidReply(t *testing.T) {
	p := &Proposer{cfg: Config{Forwarder: fixedReply(invalidReply)}.withDefaults()}
	c, _ := newProposal(reserve("k", "o"), time.Now().Add(time.Minute))
	p.leaderTime.update(1, 1, time.Now())
	results, batch, err := p.sendFrame(t.Context(), Leader{Name: "n1", Term: 1}, []*proposal{c})
	p.finishBatch(batch, results, err)
	if kind(c.err) != "unknown" {
		t.Errorf("got the error %v, want ErrUnknown", c.err)
	}
}

type fixedReply []byte

func (r fixedReply) Forward(context.Context, string, []byte) ([]byte, error) { return r, nil }

func TestLeaderTime(t *testing.T) {
	t0 := time.Now()
	at := func(ms int) time.Time { return t0.Add(time.Duration(ms) * time.Millisecond) }
	var lt leaderTime
	check := func(term uint64, ms int, want int64) {
		t.Helper()
		got, ok := lt.at(term, at(ms))
		if ok != (want != 0) || got != want {
			t.Errorf("at %d ms in term %d: got %d, %t; want %d", ms, term, got, ok, want)
		}
	}
	check(1, 0, 0)
	lt.update(1, 1000, at(0))
	check(1, 500, 1500)
	check(2, 500, 0)
	lt.update(1, 1400, at(500)) // a slower reply
	check(1, 500, 1500)
	lt.update(1, 1600, at(500)) // a faster reply
	check(1, 600, 1700)
	lt.update(1, 2000, at(1600)) // a slower reply replaces an old one
	check(1, 1600, 2000)
	check(1, 21_600, 22_000)
	check(1, 21_601, 0)
	lt.update(2, 100, at(21_700)) // another leader
	check(2, 21_700, 100)
	lt.update(1, 99_999, at(21_800)) // a reply from the previous leader
	check(2, 21_800, 200)
}

// TestLeaderTimeTooEarly checks that a refusal corrects a lower bound that is far too early.
func TestLeaderTimeTooEarly(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		s := newSim(t, 2, nil)
		defer s.close()
		s.elect(1)
		n := s.nodes[0]
		n.leaderTime.update(1, time.Now().UnixMilli()-60_000, time.Now().Add(-500*time.Millisecond))
		if _, err := n.Do(withTimeout(t, time.Second), reserve("k", "o")); !errors.Is(err, ErrTooLate) {
			t.Fatalf("got the error %v, want ErrTooLate", err)
		}
		if _, err := n.Do(withTimeout(t, time.Second), reserve("k", "o")); err != nil {
			t.Errorf("after the correction: %v", err)
		}
	})
}
