package fsm_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/internal/admin"
)

// guardedKeys are few enough for a guard to remember all of them.
var guardedKeys = []string{"a", "b", "c", "d"}

// genGuarded returns a random command for a record, mostly with its current token.
func genGuarded(t *rapid.T, table *fsmtest.Table, owner string) *command.Command {
	id, token := testID(rapid.SampledFrom(guardedKeys).Draw(t, "key")), onced.Token(1)
	if row, _ := table.Row(id); row != nil {
		token = onced.Token(row.Token)
	}
	response := rapid.SampledFrom([]*onced.Response{nil, {Status: 201}, {Status: 402}}).Draw(t, "response")
	s := &onced.Subject{Labels: map[string]string{"order": rapid.SampledFrom([]string{"7", "7", "8"}).Draw(t, "order")}}
	guard := onced.Guard{Label: "order", Name: "pay", AcrossAccounts: rapid.IntRange(0, 3).Draw(t, "across") == 3}
	*rapid.SampledFrom([]*onced.Guard{&s.OncePer, &s.OncePer, &s.OneAtATime, {}}).Draw(t, "guard") = guard
	tombstone := rapid.SampledFrom([]time.Duration{0, 10 * time.Millisecond}).Draw(t, "tombstone")
	switch kind := rapid.IntRange(0, 12).Draw(t, "kind"); kind {
	case 0, 1:
		return fsm.CompleteCommand(onced.CompleteRequest{ID: id, Token: token, Response: response})
	case 2:
		return fsm.ReleaseCommand(onced.ReleaseRequest{ID: id, Token: token})
	case 3:
		return fsm.ResolveCommand(onced.ResolveRequest{ID: id, Token: token, Response: response})
	case 4:
		return fsm.ForgetCommand(onced.ForgetRequest{ID: id}, token)
	case 5:
		return fsm.AllowCommand(onced.AllowRequest{ID: id, Token: token})
	case 6:
		item := admin.Item{ID: id, State: onced.StateUnknown, Subject: s, Retention: 10 * time.Millisecond, Tombstone: tombstone}
		if response != nil {
			item.State, item.Response = onced.StateCompleted, response
		}
		return fsm.ImportCommand(admin.ImportRequest{Items: []admin.Item{item}})
	case 12:
		return eraseCommand(id)
	default:
		r := onced.ReserveRequest{
			ID: id, Owner: owner, Subject: s, Lease: 5 * time.Millisecond, Retention: 10 * time.Millisecond, Tombstone: tombstone,
			OnLapse: onced.OnLapse(rapid.IntRange(0, 1).Draw(t, "policy")), ObserveGuards: kind == 7,
		}
		if kind == 8 {
			r.Takeover = token
		}
		return fsm.ReserveCommand(r)
	}
}

// isBlocked answers from all records, without the rows of guards, whether a guard refuses a reserve for an unused key.
func isBlocked(table *fsmtest.Table, c *command.Reserve, now int64) bool {
	if c.Subject.OncePer == nil && c.Subject.OneAtATime == nil || c.ObserveGuards {
		return false
	}
	return slices.ContainsFunc(guardedKeys, func(key string) bool {
		row, _ := table.Row(testID(key))
		r := fsm.RecordOf(testID(key), row, now)
		isOpen := r.State == onced.StateInProgress || r.State == onced.StateUnknown
		return r.Subject.IsGuarded() && r.Subject.HasLabel("order", c.Subject.Labels[0].Value) &&
			(isOpen || c.Subject.OncePer != nil && !r.Declined && !r.Allowed)
	})
}

// checkSoleMembers verifies that a record that is not Shared is the only member of its guards.
func checkSoleMembers(t *rapid.T, table *fsmtest.Table) {
	for _, key := range guardedKeys {
		row, _ := table.Row(testID(key))
		for _, id := range row.GuardIDs(testID(key)) {
			if guard, _ := table.Row(id); !row.Extra.Standing.Shared && (guard == nil || !slices.Equal(guard.Extra.Members, []onced.ID{testID(key)})) {
				t.Fatalf("%s is not shared, but its guard is %+v", key, guard)
			}
		}
	}
}

// TestGuardsMatchTheRecords runs random commands, and expires rows at random times. Each reserve of an unused key must be refused
// exactly if a record says so, and no row may remain in the end.
func TestGuardsMatchTheRecords(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		table, now := fsmtest.NewTable(), int64(1000)
		expire := &command.Command{Kind: &command.Command_Expire{Expire: &command.Expire{Limit: 1000}}}
		for i := range rapid.IntRange(30, 150).Draw(t, "steps") {
			if now += rapid.SampledFrom([]int64{0, 0, 1, 3, 12}).Draw(t, "pause"); rapid.IntRange(0, 4).Draw(t, "expire") == 0 {
				apply(t, table, 1, now, expire)
			}
			c := genGuarded(t, table, fmt.Sprint(i))
			row, _ := table.Row(testID(keyOf(c)))
			r := c.GetReserve()
			isNew := r != nil && r.Takeover == 0 && row.StateAt(now) == onced.StateAbsent
			want := isNew && isBlocked(table, r, now)
			if got := apply(t, table, 1, now, c).Outcome; isNew && (got != fsm.OutcomeReserved) != want {
				t.Fatalf("%v: got %v, but the records say blocked=%t", c, got, want)
			}
			checkCounts(t, table)
			checkSoleMembers(t, table)
		}
		for _, key := range guardedKeys {
			if row, _ := table.Row(testID(key)); row != nil {
				apply(t, table, 1, now, fsm.ForgetCommand(onced.ForgetRequest{ID: testID(key), Force: true}, onced.Token(row.Token)))
			}
		}
		apply(t, table, 1, now+time.Minute.Milliseconds(), expire)
		if left := table.IDs(); len(left) > 0 {
			t.Fatalf("these rows remain: %q", left)
		}
	})
}

// TestGuardStaysSmall verifies that the work of a reserve does not grow with the operations that a guard has seen.
func TestGuardStaysSmall(t *testing.T) {
	table := fsmtest.NewTable()
	s := &onced.Subject{Labels: map[string]string{"order": "7"}, OncePer: onced.Guard{Label: "order", Name: "pay"}}
	run := func(c *command.Command) fsm.Result {
		results, err := fsm.Apply(table, 1, &command.Entry{Version: fsm.Version, StampMs: 1, Commands: []*command.Command{c}})
		if err != nil {
			t.Fatal(err)
		}
		return results[0]
	}
	reserve := func(i int, observe bool) fsm.Result {
		return run(fsm.ReserveCommand(onced.ReserveRequest{ID: testID(fmt.Sprint(i)), Subject: s, ObserveGuards: observe}.WithDefaults()))
	}
	const count = 200
	for i := range count {
		reserve(i, true)
	}
	for i := range count { // Only those succeed for which the guard had no room.
		status := map[bool]int{true: 402, false: 201}[i < count/2]
		if guard, _ := table.Row(fsm.GuardID("t", s, s.OncePer)); guard != nil && len(guard.Extra.Members) > 68 {
			t.Fatalf("the guard has %d members", len(guard.Extra.Members))
		}
		run(fsm.CompleteCommand(onced.CompleteRequest{ID: testID(fmt.Sprint(i)), Token: onced.Token(i + 1), Response: &onced.Response{Status: status}}))
	}
	if got := reserve(count, false).Outcome; got != fsm.OutcomeGuardDone {
		t.Errorf("got %v, want guard_already_done", got)
	}
}
