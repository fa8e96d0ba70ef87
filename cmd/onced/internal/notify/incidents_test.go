package notify

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/redistable"
	"github.com/onced/onced/internal/stored"
)

func TestBodies(t *testing.T) {
	inVirtualTime(t, func(f *fixture) {
		r := f.reserve(onced.ReserveRequest{ID: id("k"), Route: "POST /charge", Request: "POST http://shop/charge"}).Record
		r, err := f.Complete(f.ctx, onced.CompleteRequest{ID: r.ID, Token: r.Token, Unknown: true, Reason: "status 500"})
		f.must(err)
		incident := f.want(after+soon, "unknown k")[0].Data.Incident
		f.resolve(r.ID, result)
		f.want(soon, "settled k executed operator ops checked")

		since, _ := r.ReportedUnknownAt.MarshalText()
		settled, _ := f.list(onced.ListRequest{Tenant: "acme"})[0].CompletedAt.MarshalText()
		data := fmt.Sprintf(`"data":{"incident":%q,"cluster_id":%q,"tenant":"acme","scope":"","key":"k","route":"POST /charge",`+
			`"request":"POST http://shop/charge","attempt":1,"unknown_since":%q,"unknown_reason":"status 500",`+
			`"console":"http://n1.test/ui/#key?digest=%s\u0026scope=\u0026tenant=acme"`, incident, f.ClusterID(), since, r.Digest())
		for id, want := range map[string]string{
			incident + "_unknown": fmt.Sprintf(`{"type":"outcome.unknown","timestamp":%q,%s}}`, since, data),
			incident + "_settled": fmt.Sprintf(`{"type":"outcome.settled","timestamp":%q,%s,`+
				`"outcome":"executed","settled_by":"operator","operator":"ops","operator_reason":"checked"}}`, settled, data),
		} {
			if got := f.bodies[id]; got != want {
				t.Errorf("%s:\n got %s\nwant %s", id, got, want)
			}
		}
	})
}

func TestOnlyLastingOutcomesAreSent(t *testing.T) {
	inVirtualTime(t, func(f *fixture) {
		f.fail("reported")
		brief := f.fail("brief")
		f.reserve(onced.ReserveRequest{ID: id("crashed"), Lease: after, Timeout: time.Hour})
		f.reserve(onced.ReserveRequest{ID: id("running"), Lease: time.Hour})
		f.reserve(onced.ReserveRequest{ID: id("repeatable"), Lease: time.Second, OnLapse: onced.Retry})
		f.end(f.reserve(onced.ReserveRequest{ID: onced.ID{Tenant: "acme", Scope: protect.InternalScope, Key: "lock"}}).Record, nil)
		f.end(f.reserve(onced.ReserveRequest{ID: id("middleware"), Timeout: 2 * after, Lookup: &onced.Lookup{}}).Record, nil)
		f.end(f.reserve(onced.ReserveRequest{ID: id("gateway"), ProbeAfter: 2 * after}).Record, nil)
		f.want(after - time.Second)
		f.resolve(brief.ID, nil)
		f.want(soon, "unknown reported")
		f.want(after, "unknown crashed")
		f.want(after+time.Second, "unknown middleware", "unknown gateway")
		f.start(f.Node, maxWaiting)
		f.want(3 * after)
	})
}

// TestSettlements ends incidents in every way. The notifier is stopped meanwhile, so that it sees only the last state.
func TestSettlements(t *testing.T) {
	inVirtualTime(t, func(f *fixture) {
		withLookup := func(key string) onced.ReserveRequest {
			return onced.ReserveRequest{ID: id(key), Timeout: time.Second, Lookup: &onced.Lookup{}}
		}
		answer := func(key string, response *onced.Response) {
			q := f.reserve(withLookup(key)).Question
			_, err := f.Answer(f.ctx, onced.AnswerRequest{ID: q.ID, Token: q.Token, Response: response, NotExecuted: response == nil})
			f.must(err)
		}
		renew := func(r onced.Record) {
			_, err := f.Renew(f.ctx, onced.RenewRequest{ID: r.ID, Token: r.Token, Lease: time.Hour})
			f.must(err)
		}
		records := map[string]onced.Record{}
		var unknown []string
		for _, key := range []string{"completed", "released", "deleted", "reused", "failed-again", "late", "revived", "running", "taken-over"} {
			records[key], unknown = f.reserve(onced.ReserveRequest{ID: id(key), Lease: time.Second}).Record, append(unknown, "unknown "+key)
		}
		for _, key := range []string{"expired", "expired-decision"} {
			records[key] = f.end(f.reserve(onced.ReserveRequest{ID: id(key), Retention: time.Second}).Record, nil)
			unknown = append(unknown, "unknown "+key)
		}
		for _, key := range []string{"found", "not-found", "ran-again"} {
			records[key], unknown = f.end(f.reserve(withLookup(key)).Record, nil), append(unknown, "unknown "+key)
		}
		f.want(after+2*soon, unknown...)
		f.stop()

		f.resolve(id("completed"), result)
		f.resolve(id("released"), nil)
		f.forget(id("deleted"))
		f.forget(id("reused"))
		f.end(f.fail("reused"), result)
		f.resolve(id("failed-again"), nil)
		f.fail("failed-again")
		f.end(records["late"], result)
		renew(records["revived"])
		f.end(records["revived"], result)
		renew(records["running"])
		f.end(f.reserve(onced.ReserveRequest{ID: id("taken-over"), Takeover: records["taken-over"].Token}).Record, result)
		f.end(records["expired"], result)
		f.resolve(id("expired-decision"), result)
		answer("found", result)
		answer("not-found", nil)
		answer("ran-again", nil)
		f.end(f.reserve(withLookup("ran-again")).Record, result)
		time.Sleep(3 * time.Second)

		f.start(f.Node, maxWaiting)
		f.want(soon, "settled completed executed operator ops checked", "settled released not_executed operator ops checked",
			"settled deleted deleted operator admin", "settled reused deleted operator admin",
			"settled failed-again not_executed operator ops checked", "settled late executed holder", "settled revived executed",
			"settled taken-over not_executed lookup", "settled expired gone", "settled expired-decision executed operator ops checked",
			"settled found executed lookup", "settled not-found not_executed lookup", "settled ran-again not_executed lookup")
		if again := f.want(after, "unknown failed-again")[0]; again.Data.Attempt != 2 {
			t.Errorf("the second incident has attempt %d, want 2", again.Data.Attempt)
		}
		f.end(records["running"], result)
		f.end(f.list(onced.ListRequest{Tenant: "acme", Prefix: "failed-again"})[0], result)
		f.want(soon, "settled running executed", "settled failed-again executed holder")
		if left := f.list(onced.ListRequest{Tenant: tenant}); len(left) > 0 {
			t.Errorf("%d notes or events remain, such as %s", len(left), left[0].Key)
		}
	})
}

func (f *fixture) resume(key string) onced.ReserveResult {
	f.t.Helper()
	return f.reserve(onced.ReserveRequest{ID: id(key), Steps: true})
}

func (f *fixture) step(op onced.ReserveResult, name string, onLapse onced.OnLapse) onced.Record {
	f.t.Helper()
	return f.reserve(onced.ReserveRequest{
		ID: onced.ID{Tenant: "acme", Scope: onced.StepScope, Key: stored.StepKey(op.StepSeed, name)}, OnLapse: onLapse,
		Step: &onced.Step{Name: name, Key: op.Record.Key, Token: op.Record.Token},
	}).Record
}

// TestRetriesAreOneIncident has an operation that fails again and again, and is never unknown for long.
func TestRetriesAreOneIncident(t *testing.T) {
	inVirtualTime(t, func(f *fixture) {
		for range 6 {
			op := f.resume("order")
			f.end(f.step(op, "receipt", onced.Retry), nil)
			time.Sleep(soon)
			f.end(op.Record, nil)
			time.Sleep(soon)
		}
		if e := f.want(0, "unknown order")[0]; !e.Data.Unfinished {
			t.Error("the event does not say that the operation is unfinished")
		}
		op := f.resume("order")
		f.end(f.step(op, "receipt", onced.Retry), result)
		f.end(op.Record, result)
		f.want(soon, "settled order executed holder")
	})
}

func TestSteps(t *testing.T) {
	inVirtualTime(t, func(f *fixture) {
		stop := func(key string) onced.ID {
			op := f.resume(key)
			step := f.end(f.step(op, "charge", onced.Hold), nil)
			f.end(op.Record, nil)
			return step.ID
		}
		step := stop("a")
		stop("b")
		f.want(after+soon, "unknown a", "unknown a/charge", "unknown b", "unknown b/charge")
		f.resolve(step, result)
		f.forget(id("b"))
		f.want(soon, "settled a/charge executed operator ops checked", "settled b deleted operator admin", "settled b/charge deleted operator admin")
		f.resolve(id("a"), result)
		f.want(soon, "settled a executed operator ops checked")
	})
}

func TestMarkers(t *testing.T) {
	inVirtualTime(t, func(f *fixture) {
		long := strings.Repeat("k", redistable.MaxValueKeyBytes)
		for _, key := range []string{"idem 1", "idem 12", "", long} {
			write := redistable.ValueWrite{Key: key, Action: redistable.SetValue, Data: []byte("?"), LeaseMs: 1000, Expiry: redistable.ExpiryTime{AfterMs: 30_000}}
			_, err := f.WriteValues(f.ctx, redistable.WriteValuesRequest{Tenant: "acme", Scope: "0", Writes: []redistable.ValueWrite{write}})
			f.must(err)
		}
		f.want(after+soon, "unknown idem%201", "unknown idem%2012", "unknown", "unknown "+long)
		markers, err := f.ListMarkers(f.ctx, onced.ListRequest{Tenant: "acme"})
		f.must(err)
		first := markers.Records[1]
		f.must(f.ResolveMarker(f.ctx, redistable.ResolveMarkerRequest{ID: first.ID, Token: first.Token, Who: "ops"}))
		f.want(soon, "settled idem%201 not_executed operator ops")
		f.want(2*after, "settled idem%2012 gone", "settled gone", "settled "+long+" gone")
	})
}

func TestNotesAreInvisible(t *testing.T) {
	inVirtualTime(t, func(f *fixture) {
		f.fail("k")
		f.want(after+soon, "unknown k")
		notes := f.list(onced.ListRequest{Tenant: tenant})
		if len(notes) != 1 || notes[0].State != onced.StateCompleted || notes[0].Scope != protect.InternalScope ||
			time.Until(notes[0].ExpiresAt.Time()) < 10*onced.MaxRetention {
			t.Errorf("got %+v, want one completed internal record that outlives the key", notes)
		}
		if own := f.list(onced.ListRequest{Tenant: "acme"}); len(own) != 1 {
			t.Errorf("the tenant has %d records, want 1", len(own))
		}
		if page, err := f.ListDecisions(f.ctx, admin.ListDecisionsRequest{AllTenants: true}); err != nil || len(page.Decisions) > 0 {
			t.Errorf("got the decisions %v and the error %v, want none", page.Decisions, err)
		}
	})
}

func TestForeignRecordsAreIgnored(t *testing.T) {
	inVirtualTime(t, func(f *fixture) {
		forged := &onced.Response{Status: 200, Body: []byte(`{"incident":"inc_2","tenant":"acme","key":"k"}`)}
		for _, key := range []string{outboxPrefix + "inc_1_unknown", notePrefix + "inc_2"} {
			f.must(protect.StoreInternal(f.ctx, f.Node, internalID(key), time.Hour, forged))
		}
		f.must(f.notifier.write(f.ctx, item(notePrefix+"inc_3", note{})))
		f.fail("k")
		f.want(after+soon, "unknown k")
	})
}
