package notify

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
)

// call starts an attempt of a named operation. The receiver fails the test if it sees the input.
func (f *fixture) call(key string) onced.ReserveResult {
	f.t.Helper()
	return f.reserve(onced.ReserveRequest{
		ID: id(key), Steps: true, Timeout: time.Second, Operation: &onced.Call{Name: "checkout", Account: "a", Input: strconv.Quote(string(result.Body))},
	})
}

// stopNamed passes an operation on until it stops.
func (f *fixture) stopNamed(key string) {
	f.t.Helper()
	for {
		r, err := f.Complete(f.ctx, onced.CompleteRequest{ID: id(key), Token: f.call(key).Record.Token, Unknown: true, Stop: true})
		f.must(err)
		time.Sleep(55 * time.Second) // longer than any pause, but too short for no_process
		if r, err = f.Get(f.ctx, onced.GetRequest{ID: r.ID}); err != nil || r.Operation.Stopped != "" {
			return
		}
	}
}

func (f *fixture) resumeNamed(key string) {
	f.t.Helper()
	_, err := f.Resolve(f.ctx, onced.ResolveRequest{ID: id(key), Resume: true, Who: "ops", Reason: "fixed"})
	f.must(err)
}

// wantAdvice expects one event about the key k.
func (f *fixture) wantAdvice(wait time.Duration, stopped onced.StopReason, advice string) {
	f.t.Helper()
	if d := f.want(wait, "unknown k")[0].Data; d.Operation.Stopped != stopped || !strings.Contains(d.Advice, advice) {
		f.t.Errorf("got %+v and %q, want %q and %q", d.Operation, d.Advice, stopped, advice)
	}
}

func TestNamedKeepsFailing(t *testing.T) {
	for _, hasStep := range []bool{false, true} {
		inVirtualTime(t, func(f *fixture) {
			f.end(f.call("healed").Record, nil)
			f.want(soon)
			f.end(f.call("healed").Record, result)
			for range 10 {
				op := f.call("k")
				if hasStep {
					f.end(f.step(op, "receipt", onced.Retry), nil)
				}
				f.end(op.Record, nil)
				time.Sleep(soon)
			}
			f.wantAdvice(0, "", "is being resumed")
			f.stopNamed("k")
			f.wantAdvice(3*after, onced.StoppedByCode, onced.StoppedByCode.Explanation())
			f.resumeNamed("k")
			f.end(f.call("k").Record, result)
			f.want(soon, "settled k executed holder", "settled k executed holder")
			if len(f.bodies) != 4 {
				t.Errorf("the 4 events have %d IDs", len(f.bodies))
			}
		})
	}
}

func TestNamedStops(t *testing.T) {
	inVirtualTime(t, func(f *fixture) {
		f.end(f.call("k").Record, nil)
		f.wantAdvice(2*after, "", "is being resumed")
		f.stopNamed("k")
		f.wantAdvice(3*after, onced.StoppedByCode, "deploy a function")
		f.resumeNamed("k")
		f.start(f.Node, maxWaiting)
		f.want(2 * after)
		f.stopNamed("k")
		f.wantAdvice(after, onced.StoppedByCode, "waits for a person")
		f.resumeNamed("k")
		f.wantAdvice(time.Minute+after, onced.StoppedUnclaimed, "start a process")
		f.resolve(id("k"), result)
		const settled = "settled k executed operator ops checked"
		f.want(soon, settled, settled, settled, settled)
	})
}
