package fsm_test

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/fsm/fsmtest"
)

// genCommand returns a random command. There are few keys, owners, tokens, and durations, so that commands
// often affect each other.
func genCommand(t *rapid.T) *command.Command {
	id := &command.ID{Tenant: "t", Key: []byte(rapid.SampledFrom([]string{"k", "l"}).Draw(t, "key"))}
	token := rapid.Uint64Range(1, 12).Draw(t, "token")
	owner := rapid.SampledFrom([]string{"a", "b", "c", "d", "e"}).Draw(t, "owner")
	duration := rapid.SampledFrom([]int64{1, 5, 20}).Draw(t, "duration")
	var response *command.Response
	if rapid.Bool().Draw(t, "has response") {
		response = &command.Response{Status: 200, Body: []byte(rapid.SampledFrom([]string{"x", "y"}).Draw(t, "body"))}
	}
	force := rapid.Bool().Draw(t, "force")
	decision := &command.Decision{Id: id}
	switch rapid.IntRange(0, 9).Draw(t, "kind") {
	case 0, 1, 2:
		r := &command.Reserve{Id: id, Fingerprint: []byte(rapid.SampledFrom([]string{"A", "A", "A", "B"}).Draw(t, "fp")), Owner: owner,
			LeaseMs: duration, RetentionMs: 10, TombstoneMs: rapid.SampledFrom([]int64{0, 10}).Draw(t, "tombstone"), Retry: rapid.Bool().Draw(t, "retry")}
		if force {
			r.Takeover = token
		}
		return &command.Command{Kind: &command.Command_Reserve{Reserve: r}}
	case 3, 4:
		return &command.Command{Kind: &command.Command_Complete{Complete: &command.Complete{Id: id, Token: token, Response: response}}}
	case 5:
		return &command.Command{Kind: &command.Command_Release{Release: &command.Release{Id: id, Token: token}}}
	case 6:
		return &command.Command{Kind: &command.Command_Cancel{Cancel: &command.Cancel{Id: id, Owner: owner, RememberMs: duration}}}
	case 7:
		return &command.Command{Kind: &command.Command_Renew{Renew: &command.Renew{Id: id, Token: token, LeaseMs: duration}}}
	case 8:
		return &command.Command{Decision: decision, Kind: &command.Command_Resolve{Resolve: &command.Resolve{Id: id, ExpectedToken: token, Response: response, Force: force}}}
	}
	return &command.Command{Decision: decision, Kind: &command.Command_Forget{Forget: &command.Forget{Id: id, ExpectedToken: token, Force: force}}}
}

// pause returns a random time between two commands. Some pauses last until canceled owners are forgotten,
// or slightly less.
func pause(t *rapid.T) int64 {
	return rapid.SampledFrom([]int64{0, 0, 1, 1, 3, 3, 12, 40, fsm.CancelMemoryMs - 12, fsm.CancelMemoryMs}).Draw(t, "pause")
}

func apply(t *rapid.T, table *fsmtest.Table, index uint64, stamp int64, c *command.Command) fsm.Result {
	results, err := fsm.Apply(table, index, &command.Entry{Version: fsm.Version, StampMs: stamp, Commands: []*command.Command{c}})
	if err != nil {
		t.Fatal(err)
	}
	return results[0]
}

// recordChecker checks the history of one record.
type recordChecker struct {
	row      *fsm.Row
	reserved map[string]int64 // when each owner last got a new reservation
}

func (k *recordChecker) check(t *rapid.T, c *command.Command, r fsm.Result, row *fsm.Row, now int64) {
	before, state := k.row, k.row.StateAt(now)
	byOperator := c.GetResolve() != nil || c.GetForget() != nil
	unchanged := row == before
	if k.row = row; row != nil && row.Phase == fsm.PhaseFree {
		row = nil
	}
	switch {
	case state == onced.StateCompleted && row == nil:
		if !byOperator {
			t.Fatalf("%v deleted a completed record", c)
		}
	case state == onced.StateCompleted && (row.Token != before.Token || string(row.Response) != string(before.Response)):
		t.Fatalf("%v changed a completed record", c)
	case state == onced.StateInProgress && !before.LeaseExpired(now) && row != nil && row.Token != before.Token:
		t.Fatalf("%v gave a current reservation to another owner", c)
	case state == onced.StateUnknown && row != nil && row.Token != before.Token && c.GetReserve().GetTakeover() != before.Token:
		t.Fatalf("%v ran an unknown operation again", c)
	}
	if state == onced.StateInProgress && before.EarlierMayHaveRun && row == nil && !byOperator {
		t.Fatalf("%v made a key unused although an earlier attempt may have run", c)
	}
	if r.Outcome == fsm.OutcomeReserved {
		if at, ok := k.reserved[row.Owner]; ok && now < at+fsm.CancelMemoryMs {
			t.Fatalf("%v gave its owner a second attempt", c)
		}
		k.reserved[row.Owner] = now
	}
	if token := tokenOf(c); token != 0 && !unchanged && token != before.Token {
		t.Fatalf("%v changed a record with the token %d", c, before.Token)
	}
	if r.Outcome >= fsm.OutcomeInProgress && !unchanged {
		t.Fatalf("%v was refused with %v, but changed the record", c, r.Outcome)
	}
}

// TestInvariants runs random commands and checks that these things never happen: a completed record
// changes, a current reservation or an unknown operation goes to another owner, an owner gets a
// second attempt, a release hides an earlier attempt, a refused command writes, a token repeats, a
// decision is missing or added twice, or the counts are wrong.
func TestInvariants(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		table, now, lastToken, decisions := fsmtest.NewTable(), int64(1000), uint64(0), 0
		checkers := map[string]*recordChecker{"k": {reserved: map[string]int64{}}, "l": {reserved: map[string]int64{}}}
		for i := range rapid.IntRange(1, 60).Draw(t, "steps") {
			now += pause(t)
			c := genCommand(t)
			key := keyOf(c)
			r := apply(t, table, uint64(i+1), now, c)
			row, _ := table.Row(testID(key))
			if c.Decision != nil && row != checkers[key].row {
				decisions++
			}
			if got := len(table.Decisions()); got != decisions {
				t.Fatalf("the table has %d decisions after %v, want %d", got, c, decisions)
			}
			checkers[key].check(t, c, r, row, now)
			if r.Outcome == fsm.OutcomeReserved {
				if r.Row.Token <= lastToken {
					t.Fatalf("got token %d after %d", r.Row.Token, lastToken)
				}
				lastToken = r.Row.Token
			}
			checkCounts(t, table)
		}
	})
}

// tokenOf returns the token in a holder's or an operator's command, or 0 for other commands.
func tokenOf(c *command.Command) uint64 {
	return max(c.GetComplete().GetToken(), c.GetRelease().GetToken(), c.GetRenew().GetToken(),
		c.GetResolve().GetExpectedToken(), c.GetForget().GetExpectedToken())
}

func keyOf(c *command.Command) string {
	for _, id := range []*command.ID{c.GetReserve().GetId(), c.GetComplete().GetId(), c.GetRelease().GetId(),
		c.GetCancel().GetId(), c.GetRenew().GetId(), c.GetResolve().GetId(), c.GetForget().GetId()} {
		if id != nil {
			return string(id.Key)
		}
	}
	return ""
}

func checkCounts(t *rapid.T, table *fsmtest.Table) {
	var want fsm.Counts
	for _, id := range table.IDs() {
		row, _ := table.Row(id)
		if row.Phase != fsm.PhaseFree {
			want.Keys++
		}
		if row.IsOpen() {
			want.Open++
		}
	}
	if got, _ := table.Counts("t"); got != want {
		t.Fatalf("got counts %+v, want %+v", got, want)
	}
}

// TestExpireIsInvisible runs the same commands with and without expiring records in between, and
// expects the same results.
func TestExpireIsInvisible(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		expiring, plain, now := fsmtest.NewTable(), fsmtest.NewTable(), int64(1000)
		expire := &command.Command{Kind: &command.Command_Expire{Expire: &command.Expire{Limit: 10}}}
		for i := range rapid.IntRange(1, 60).Draw(t, "steps") {
			now += pause(t)
			c := genCommand(t)
			apply(t, expiring, uint64(2*i+1), now, expire)
			got, want := apply(t, expiring, uint64(2*i+2), now, c), apply(t, plain, uint64(i+1), now, c)
			if got.Outcome != want.Outcome || !sameRecord(got.Row, want.Row, now) {
				t.Fatalf("%v: got %v: %s; without expire: %v: %s", c, got.Outcome, describe(got.Row, now), want.Outcome, describe(want.Row, now))
			}
		}
	})
}

// sameRecord reports whether a and b are the same to a client. Only one of them may have been reduced
// to its tombstone.
func sameRecord(a, b *fsm.Row, now int64) bool {
	x, y := fsm.RecordOf(testID("k"), a, now), fsm.RecordOf(testID("k"), b, now)
	return cmp.Equal(x, y)
}

// TestChecksum applies the same entries to two tables and compares their checksums. They must be equal
// until a write differs.
func TestChecksum(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		a, b := fsmtest.NewTable(), fsmtest.NewTable()
		now := int64(1000)
		for i := range rapid.IntRange(1, 30).Draw(t, "steps") {
			now += rapid.Int64Range(0, 12).Draw(t, "pause")
			c := genCommand(t)
			apply(t, a, uint64(i+1), now, c)
			data, err := proto.Marshal(&command.Entry{Version: fsm.Version, StampMs: now, Commands: []*command.Command{c}})
			if err != nil {
				t.Fatal(err)
			}
			entry, err := fsm.DecodeEntry(data)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := fsm.Apply(b, uint64(i+1), entry); err != nil {
				t.Fatal(err)
			}
			if a.Meta().History != b.Meta().History {
				t.Fatalf("the checksums differ at entry %d", i+1)
			}
		}
		extra := fsm.ReserveCommand(onced.ReserveRequest{ID: testID("extra"), Owner: "x"})
		apply(t, a, 1000, now, extra)
		apply(t, b, 1000, now, genCommand(t))
		if a.Meta().History == b.Meta().History {
			t.Fatal("the checksums are equal after different writes")
		}
	})
}

// TestChecksumOfDecisions verifies that the checksums of two tables differ if only a decision does.
func TestChecksumOfDecisions(t *testing.T) {
	checksum := func(reason string) uint64 {
		table := fsmtest.NewTable()
		_, err := fsm.Apply(table, 1, &command.Entry{Version: fsm.Version, Commands: []*command.Command{
			fsm.ReserveCommand(onced.ReserveRequest{ID: testID("k")}),
			fsm.ResolveCommand(onced.ResolveRequest{ID: testID("k"), Token: 1, Force: true, Reason: reason}),
		}})
		if err != nil || len(table.Decisions()) != 1 {
			t.Fatalf("%v, decisions: %v", err, table.Decisions())
		}
		return table.Meta().History
	}
	if checksum("a") == checksum("b") {
		t.Error("the checksums are equal")
	}
}

// TestLag verifies that the table keeps the lag of the largest stamp, not of the last one.
func TestLag(t *testing.T) {
	table := fsmtest.NewTable()
	for i, e := range []*command.Entry{{StampMs: 100, LagMs: 7}, {StampMs: 90, LagMs: 17}} {
		if _, err := fsm.Apply(table, uint64(i+1), e); err != nil {
			t.Fatal(err)
		}
	}
	if meta := table.Meta(); meta.Clock != 100 || meta.Lag != 7 {
		t.Errorf("got clock %d and lag %d, want 100 and 7", meta.Clock, meta.Lag)
	}
}
