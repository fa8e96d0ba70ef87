package fsm_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/fsm/fsmtest"
)

// TestResultsHoldFewLargeResponses verifies that an entry of retries cannot fill the memory, and that small replays pass.
func TestResultsHoldFewLargeResponses(t *testing.T) {
	table := fsmtest.NewTable()
	apply := func(commands ...*command.Command) []fsm.Result {
		results, err := fsm.Apply(table, 1, &command.Entry{Version: fsm.Version, StampMs: 1, Commands: commands})
		if err != nil {
			t.Fatal(err)
		}
		return results
	}
	reserve := func(key onced.Key, fingerprint string) *command.Command {
		r := onced.ReserveRequest{Tenant: "t", Key: key, Fingerprint: fingerprint, Owner: "o"}
		return fsm.ReserveCommand(r.WithDefaults())
	}
	for key, size := range map[onced.Key]int{"large": 3 << 20, "small": 300} {
		token := onced.Token(apply(reserve(key, "f"))[0].Row.Token)
		response := &onced.Response{Status: 200, Body: make([]byte, size)}
		apply(fsm.CompleteCommand(onced.CompleteRequest{Tenant: "t", Key: key, Token: token, Response: response}))
	}

	retry := reserve("large", "f")
	var got []string
	for _, r := range apply(retry, retry, retry, reserve("large", "other"), reserve("small", "f")) {
		got = append(got, fmt.Sprint(r.Outcome, " ", r.Row != nil && r.Row.Response != nil))
	}
	want := []string{"replayed true", "replayed true", "late false", "idempotency_conflict false", "replayed true"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if r := apply(retry)[0]; r.Outcome != fsm.OutcomeReplayed || len(r.Row.Response) < 3<<20 {
		t.Errorf("the next entry: %v", r.Outcome)
	}
}
