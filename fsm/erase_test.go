package fsm_test

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/redistable"
	"github.com/onced/onced/internal/stored"
)

// card is in every field that can have a customer's data.
const card = "4242424242424242"

func eraseCommand(id onced.ID) *command.Command {
	var e fsm.Erasure
	e.AddRecord(id)
	return e.Command("ann", "a request")
}

// genWithCard returns a random command for the operation "k" or one of its steps, mostly with the current token.
func genWithCard(t *rapid.T, table *fsmtest.Table, owner string, steps bool) *command.Command {
	opID := testID("k")
	op, _ := table.Row(opID)
	r := onced.ReserveRequest{
		ID: opID, Owner: owner, Fingerprint: card, Request: "POST /" + card, Timeout: time.Millisecond, Steps: steps,
		Lease: 50 * time.Millisecond, Retention: 10 * time.Second, Tombstone: 10 * time.Second,
		Subject: &onced.Subject{Labels: map[string]string{"card": card, "note": "x" + card}, OncePer: onced.Guard{Label: "card", Name: "pay"}},
	}
	if name := rapid.SampledFrom([]string{"", "a", "b"}).Draw(t, "step"); steps && name != "" && op != nil {
		r.ID = onced.ID{Tenant: opID.Tenant, Scope: onced.StepScope, Key: stored.StepKey(stored.StepSeed(opID, card), name)}
		r.Step, r.Steps, r.Subject, r.Fingerprint = &onced.Step{Name: name, Key: opID.Key, Token: onced.Token(op.Token)}, false, nil, ""
	}
	id, token, question := r.ID, onced.Token(1), onced.Token(1)
	if row, _ := table.Row(id); row != nil {
		if token = onced.Token(row.Token); row.Extra != nil {
			question = onced.Token(row.Extra.Asked.Token)
		}
		if rapid.IntRange(0, 4).Draw(t, "same owner") == 0 {
			r.Owner = row.Owner
		}
	}
	response := &onced.Response{Status: 201, Headers: []onced.Header{{Name: "Location", Value: card}}, Body: []byte(card)}
	if rapid.Bool().Draw(t, "large") {
		response.Body, response.BodyOmitted, response.Reference = nil, true, "s3://"+card
	}
	switch kind := rapid.IntRange(0, 15).Draw(t, "kind"); kind {
	case 0, 1:
		return eraseCommand(id)
	case 2:
		return fsm.CompleteCommand(onced.CompleteRequest{ID: id, Token: token, Response: response})
	case 3:
		return fsm.CompleteCommand(onced.CompleteRequest{ID: id, Token: token, Unknown: true, Reason: card})
	case 4:
		return fsm.ReleaseCommand(onced.ReleaseRequest{ID: id, Token: token})
	case 5:
		return fsm.RenewCommand(onced.RenewRequest{ID: id, Token: token, Checkpoint: []byte(card)})
	case 6:
		return fsm.ResolveCommand(onced.ResolveRequest{ID: id, Token: token, Response: response})
	case 7:
		return fsm.AnswerCommand(onced.AnswerRequest{ID: id, Token: question, NotExecuted: true})
	case 8:
		return fsm.ImportCommand(admin.ImportRequest{Items: []admin.Item{{ID: id, State: onced.StateCompleted, Request: r.Request, Response: response, Subject: r.Subject}}})
	case 9:
		return &command.Command{Kind: &command.Command_Expire{Expire: &command.Expire{Limit: 10}}}
	case 10:
		r.Takeover = token
	case 11, 12:
		r.OnLapse = onced.Retry
	case 13:
		if !r.Steps {
			r.Lookup = &onced.Lookup{Name: "l", Account: card}
		}
	}
	return fsm.ReserveCommand(r)
}

// TestErasedStaysErased runs random commands. Until an erased record ends or is released, it must have no content, must not run
// again or be looked up, and must keep its guard. The same holds for a copy through an export.
func TestErasedStaysErased(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		table, now, steps := fsmtest.NewTable(), int64(1000), rapid.Bool().Draw(t, "with steps")
		erased := map[onced.ID]bool{}
		for i := range rapid.IntRange(20, 80).Draw(t, "commands") {
			now += rapid.SampledFrom([]int64{0, 0, 0, 0, 1, 1, 60, 60, 4000}).Draw(t, "pause")
			states := map[onced.ID]onced.State{}
			for _, id := range table.IDs() {
				row, _ := table.Row(id)
				states[id] = row.StateAt(now)
				erased[id] = erased[id] && states[id] != onced.StateAbsent
			}
			c := genWithCard(t, table, fmt.Sprint(i), steps)
			result := apply(t, table, 1, now, c)
			if r := c.GetReserve(); r != nil && erased[onced.ID{Tenant: r.Id.Tenant, Scope: r.Id.Scope, Key: onced.Key(r.Id.Key)}] {
				if slices.Contains([]fsm.Outcome{fsm.OutcomeReserved, fsm.OutcomeRepeated, fsm.OutcomeAsk, fsm.OutcomeConflict}, result.Outcome) {
					t.Fatalf("%v got %v for an erased record", c, result.Outcome)
				}
			}
			if e := c.GetErase(); e != nil {
				id := onced.ID{Tenant: "t", Scope: e.Records[0].Scope, Key: onced.Key(e.Records[0].Key)}
				row, _ := table.Row(id)
				for _, id := range append(row.StepIDs(id), id) {
					row, _ := table.Row(id)
					erased[id] = row != nil
					if was, is := states[id], row.StateAt(now); (was == onced.StateAbsent) != (is == onced.StateAbsent) {
						t.Fatalf("the erasure changed %q from %v to %v", id, was, is)
					}
				}
			}
			op, _ := table.Row(testID("k"))
			for id, is := range erased {
				row, _ := table.Row(id)
				if is && row != nil && bytes.Contains(row.Append(nil), []byte(card)) {
					t.Fatalf("after %v, %q has content: %q", c, id, row.Append(nil))
				}
				if erased[id] = is && row.StateAt(now) != onced.StateAbsent; erased[id] {
					checkErasedCopy(t, id, row, now)
				}
			}
			if r := c.GetReserve(); r.GetStep() != nil && result.Outcome == fsm.OutcomeReserved && op.IsErased() && !result.Row.IsErased() {
				t.Fatalf("%v started a step of an erased operation, which would keep its result", c)
			}
			if guard := fsm.GuardID("t", &onced.Subject{Labels: map[string]string{"card": card}}, onced.Guard{Label: "card", Name: "pay"}); op.Labeled() != nil && op.Phase != fsm.PhaseFree {
				if row, _ := table.Row(guard); row == nil || !slices.Equal(op.GuardIDs(testID("k")), []onced.ID{guard}) {
					t.Fatalf("after %v, the record has the guards %q, want %q", c, op.GuardIDs(testID("k")), guard)
				}
			}
			checkCounts(t, table)
		}
	})
}

func checkErasedCopy(t *rapid.T, id onced.ID, row *fsm.Row, now int64) {
	item, err := fsm.ExportRow(id, row, now)
	if err != nil || item.Validate() != nil {
		t.Fatalf("exporting %q: %v, %v", id, err, item.Validate())
	}
	other, items := fsmtest.NewTable(), fsm.ImportCommand(admin.ImportRequest{Items: []admin.Item{item, item}})
	outcomes, _ := fsm.ImportResult(apply(t, other, 1, now, items))
	copied, _ := other.Row(id)
	if !slices.Equal(outcomes, []admin.ImportOutcome{admin.ImportAdded, admin.ImportPresent}) || !copied.IsErased() ||
		copied.Fingerprint != row.Fingerprint || !slices.Equal(copied.GuardIDs(id), row.GuardIDs(id)) {
		t.Fatalf("importing %+v twice: %v, %+v", item, outcomes, copied)
	}
}

func TestErasedRecord(t *testing.T) {
	table, id := fsmtest.NewTable(), testID("k")
	run := func(want fsm.Outcome, c *command.Command) fsm.Result {
		t.Helper()
		results, err := fsm.Apply(table, 1, &command.Entry{Version: fsm.Version, StampMs: 1, Commands: []*command.Command{c}})
		if err != nil || results[0].Outcome != want {
			t.Fatalf("%v: got %v, %v; want %v", c, results, err, want)
		}
		return results[0]
	}
	reserve := func(fingerprint string) *command.Command {
		return fsm.ReserveCommand(onced.ReserveRequest{ID: id, Fingerprint: fingerprint}.WithDefaults())
	}
	complete := func(status int) *command.Command {
		headers := []onced.Header{{Name: "onced-outcome", Value: "executed"}, {Name: "Location", Value: card}}
		return fsm.CompleteCommand(onced.CompleteRequest{ID: id, Token: 1, Response: &onced.Response{
			Status: status, Headers: headers, BodyOmitted: true, Reference: "onced-blob:1:2026010100/ab:7:sum:mac",
		}})
	}
	run(fsm.OutcomeReserved, reserve("A"))
	run(fsm.OutcomeDone, eraseCommand(id))
	run(fsm.OutcomeDone, complete(402))
	if got := table.Meta().AtRest.Erasures; got != 2 {
		t.Errorf("got %d purges, want another one for the response in the log", got)
	}
	run(fsm.OutcomeDone, complete(402))
	run(fsm.OutcomeAlreadyCompleted, complete(200))
	run(fsm.OutcomeConflict, reserve("B"))
	run(fsm.OutcomeDone, eraseCommand(id))
	if got := table.Decisions(); len(got) != 1 || got[0].Action != admin.DecisionErased {
		t.Errorf("got the decisions %+v, want one erasure", got)
	}
	replay, err := fsm.ReserveResult(id, run(fsm.OutcomeReplayed, reserve("A")))
	if r := replay.Record.Response; err != nil || !r.IsErased() || r.Declines() || r.Status != 402 || replay.Record.Fingerprint != "" {
		t.Fatalf("got %+v with %+v, %v", replay.Record, r, err)
	}
	if body, _ := replay.Record.Response.External(); body.Blob != "2026010100/ab" {
		t.Errorf("got %+v, want the name of the blob", body)
	}
}

// TestErasedSession repeats a GETDEL after its result has been erased.
func TestErasedSession(t *testing.T) {
	table := fsmtest.NewTable()
	write := func(sequence uint64, w redistable.ValueWrite) *command.Command {
		return fsm.WriteValuesCommand(redistable.WriteValuesRequest{Tenant: "t", Scope: "0", Writes: []redistable.ValueWrite{w}}, "s", 0, sequence)
	}
	var e fsm.Erasure
	e.AddSession("s")
	take := write(2, redistable.ValueWrite{Action: redistable.DeleteValue, ReturnOld: true})
	results, err := fsm.Apply(table, 1, &command.Entry{Version: fsm.Version, Commands: []*command.Command{
		write(1, redistable.ValueWrite{Action: redistable.SetValue, Data: []byte(card)}), take, e.Command("", ""), take,
	}})
	if err != nil {
		t.Fatal(err)
	}
	session, _ := table.Session("s")
	if got, err := fsm.ValueResults(results[3], 1); err != nil || !got[0].Erased || bytes.Contains(session.Append(nil), []byte(card)) {
		t.Errorf("got %+v, %v, and the session %q", got, err, session.Append(nil))
	}
}

// TestQuestionInGapIsLabeled verifies that an erasure by label can find the row of an unused key that is being looked up.
func TestQuestionInGapIsLabeled(t *testing.T) {
	s := &session{table: fsmtest.NewTable()}
	for _, line := range []string{"1s tick", "1s restore", "2s reserve a owner=o label=7 lookup=1s"} {
		s.run(t, strings.Fields(line))
	}
	if row, _ := s.table.Row(testID("a")); row.Phase != fsm.PhaseFree || !row.Labeled().HasLabel("label", "7") {
		t.Errorf("got the phase %d with the labels %v, want an unused key with its label", row.Phase, row.Labeled())
	}
}
