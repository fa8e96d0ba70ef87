package fsm_test

import (
	"errors"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/internal/redistable"
)

// genWrites returns a random request. There are few keys and values, so that requests often affect each other.
func genWrites(t *rapid.T) redistable.WriteValuesRequest {
	key := rapid.SampledFrom([]string{"", "a", "b\x00c"})
	data := rapid.Custom(func(t *rapid.T) []byte { return []byte(rapid.SampledFrom([]string{"", "x", "y"}).Draw(t, "data")) })
	write := rapid.Custom(func(t *rapid.T) redistable.ValueWrite {
		return redistable.ValueWrite{
			Key:    key.Draw(t, "key"),
			Action: rapid.SampledFrom([]redistable.ValueAction{redistable.SetValue, redistable.SetValue, redistable.SetExpiry, redistable.DeleteValue}).Draw(t, "action"),
			Data:   data.Draw(t, "data"),
			Expiry: redistable.ExpiryTime{
				Keep:    rapid.Bool().Draw(t, "keep"),
				AfterMs: rapid.SampledFrom([]int64{0, 0, -1, 5, 20, 1<<63 - 1}).Draw(t, "after"),
			},
			If:       redistable.ValueConditions(rapid.SampledFrom([]int{0, 0, 1, 2, 4, 8, 16, 32, 64, 128, 16 | 128}).Draw(t, "if")),
			EqualKey: key.Draw(t, "equal key"), EqualData: data.Draw(t, "equal data"),
			ReturnOld: rapid.Bool().Draw(t, "return old"),
		}
	})
	return redistable.WriteValuesRequest{Tenant: "t", Scope: "0", Writes: rapid.SliceOfN(write, 1, 3).Draw(t, "writes"),
		MaxKeys: rapid.SampledFrom([]int64{0, 2}).Draw(t, "quota")}
}

func allValues(t *rapid.T, table *fsmtest.Table, now int64) []*redistable.Value {
	r, err := fsm.ReadValues(table, redistable.ReadValuesRequest{Tenant: "t", Scope: "0", Keys: []string{"", "a", "b\x00c"}}, now)
	if err != nil {
		t.Fatal(err)
	}
	return r.Values
}

// TestRepeatedWrites sends copies of requests, as after a lost reply. A copy of a session's last request must have the
// same results, and a copy of an earlier one none. Neither may change a value.
func TestRepeatedWrites(t *testing.T) {
	type sent struct {
		requests []*command.Command
		results  []byte // of the last request
		at       int64
	}
	const maxDelay = fsm.CancelMemoryMs / 2
	rapid.Check(t, func(t *rapid.T) {
		table, now, index := fsmtest.NewTable(), int64(1000), uint64(0)
		next := func(c *command.Command) fsm.Result { index++; return apply(t, table, index, now, c) }
		lanes := []*sent{{}, {}, {}} // the last one belongs to another session
		session := func(lane int) string { return []string{"r", "r", "s"}[lane] }
		for sequence := range rapid.Uint64Range(1, 30).Draw(t, "requests") {
			lane := rapid.IntRange(0, 2).Draw(t, "lane")
			c := fsm.WriteValuesCommand(genWrites(t), session(lane), uint32(lane), sequence+1)
			result := next(c)
			if result.Outcome != fsm.OutcomeDone {
				t.Fatalf("got outcome %v", result.Outcome)
			}
			lanes[lane] = &sent{append(lanes[lane].requests, c), result.Values, now}

			now += rapid.SampledFrom([]int64{0, 1, 7, maxDelay}).Draw(t, "pause")
			next(&command.Command{Kind: &command.Command_Expire{Expire: &command.Expire{Limit: 10}}})
			before := allValues(t, table, now)
			s := lanes[rapid.IntRange(0, 2).Draw(t, "lane of the copy")]
			if len(s.requests) == 0 || now > s.at+maxDelay {
				continue
			}
			i := rapid.IntRange(0, len(s.requests)-1).Draw(t, "copy")
			switch result := next(s.requests[i]); {
			case i < len(s.requests)-1 && result.Outcome != fsm.OutcomeLate:
				t.Fatalf("a late copy: got %v", result.Outcome)
			case i == len(s.requests)-1 && (result.Outcome != fsm.OutcomeDone || string(result.Values) != string(s.results)):
				t.Fatalf("a repeated request: got %v with %x, want %x", result.Outcome, result.Values, s.results)
			}
			if diff := cmp.Diff(before, allValues(t, table, now)); diff != "" {
				t.Fatalf("a copy changed a value:\n%s", diff)
			}
		}
	})
}

// TestExpiredValues runs the same requests with and without removing what has expired. This must not make a difference,
// except that an expired value counts toward the quota until it is removed.
func TestExpiredValues(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		expiring, plain, now := fsmtest.NewTable(), fsmtest.NewTable(), int64(1000)
		expire := &command.Command{Kind: &command.Command_Expire{Expire: &command.Expire{Limit: 10}}}
		for i := range rapid.Uint64Range(1, 40).Draw(t, "requests") {
			now += pause(t)
			r := genWrites(t)
			r.MaxKeys = 0
			c := fsm.WriteValuesCommand(r, "s", uint32(i%3), i+1)
			apply(t, expiring, 2*i+1, now, expire)
			got, want := apply(t, expiring, 2*i+2, now, c), apply(t, plain, i+1, now, c)
			if string(got.Values) != string(want.Values) {
				t.Fatalf("%v: got %x, want %x", c, got.Values, want.Values)
			}
			keys := int64(0)
			for _, v := range allValues(t, expiring, 0) { // at time 0, nothing has expired
				if v != nil {
					keys++
				}
			}
			if counts, _ := expiring.Counts("t"); counts.Keys != keys {
				t.Fatalf("the table has %d values, but counts %d", keys, counts.Keys)
			}
		}
		apply(t, expiring, 1000, now+2*fsm.CancelMemoryMs, expire)
		if due, _ := expiring.Due(1<<62, 10); len(due) > 0 {
			t.Errorf("these items were not removed: %v", due)
		}
	})
}

func TestValueConditions(t *testing.T) {
	const ttl = 10_000
	for name, tc := range map[string]struct {
		write                  redistable.ValueWrite
		absent, keep, expiring bool // whether the write applies to a missing key, to one that never expires, and to one that expires
	}{
		"absent":        {redistable.ValueWrite{If: redistable.IfAbsent}, true, false, false},
		"present":       {redistable.ValueWrite{If: redistable.IfPresent}, false, true, true},
		"equal":         {redistable.ValueWrite{If: redistable.IfEqual, EqualKey: "k", EqualData: []byte("v")}, false, true, true},
		"different":     {redistable.ValueWrite{If: redistable.IfEqual, EqualKey: "k", EqualData: []byte("w")}, false, false, false},
		"other key":     {redistable.ValueWrite{If: redistable.IfEqual, EqualKey: "l", EqualData: []byte("v")}, false, false, false},
		"equal or none": {redistable.ValueWrite{If: redistable.IfEqualOrAbsent, EqualKey: "k", EqualData: []byte("v")}, true, true, true},
		"expires":       {redistable.ValueWrite{If: redistable.IfExpires}, false, false, true},
		"never expires": {redistable.ValueWrite{If: redistable.IfNeverExpires}, false, true, false},
		"later":         {redistable.ValueWrite{If: redistable.IfLater, Expiry: redistable.ExpiryTime{AfterMs: ttl + 1}}, false, false, true},
		"not later":     {redistable.ValueWrite{If: redistable.IfLater, Expiry: redistable.ExpiryTime{AfterMs: ttl}}, false, false, false},
		"no overflow":   {redistable.ValueWrite{If: redistable.IfLater, Expiry: redistable.ExpiryTime{AfterMs: 1<<63 - 1}}, false, false, true},
		"earlier":       {redistable.ValueWrite{If: redistable.IfEarlier, Expiry: redistable.ExpiryTime{AfterMs: ttl - 1}}, false, true, true},
		"not earlier":   {redistable.ValueWrite{If: redistable.IfEarlier, Expiry: redistable.ExpiryTime{AfterMs: ttl}}, false, true, false},
		"written at":    {redistable.ValueWrite{If: redistable.IfWrittenAt, WrittenAt: 1000}, false, true, true},
		"marker":        {redistable.ValueWrite{If: redistable.IfMarker}, false, false, false},
		"written later": {redistable.ValueWrite{If: redistable.IfWrittenAt, WrittenAt: 1001}, false, false, false},
	} {
		for before, want := range map[redistable.ExpiryTime]bool{{Keep: true}: tc.absent, {}: tc.keep, {AfterMs: ttl}: tc.expiring} {
			tc.write.Key, tc.write.Action, tc.write.Data = "k", redistable.SetValue, []byte("new")
			writes := []redistable.ValueWrite{{Key: "k", Action: redistable.SetValue, Data: []byte("v"), Expiry: before}, tc.write}
			if before.Keep { // there is no value yet
				writes = writes[1:]
			}
			table := fsmtest.NewTable()
			c := fsm.WriteValuesCommand(redistable.WriteValuesRequest{Tenant: "t", Writes: writes}, "s", 0, 1)
			applied, err := fsm.Apply(table, 1, &command.Entry{StampMs: 1000, Commands: []*command.Command{c}})
			if err != nil {
				t.Fatal(err)
			}
			results, err := fsm.ValueResults(applied[0], len(writes))
			if err != nil {
				t.Fatal(err)
			}
			if got := results[len(writes)-1]; got.Applied != want {
				t.Errorf("%s, before %+v: got %+v, want applied = %v", name, before, got, want)
			}
		}
	}
}

func TestValueQuota(t *testing.T) {
	table := fsmtest.NewTable()
	set := func(key string) redistable.ValueWrite {
		return redistable.ValueWrite{Key: key, Action: redistable.SetValue}
	}
	c := fsm.WriteValuesCommand(redistable.WriteValuesRequest{Tenant: "t", MaxKeys: 2, Writes: []redistable.ValueWrite{
		set("a"), set("b"), set("c"), set("a"), {Key: "b", Action: redistable.DeleteValue}, set("c"),
	}}, "s", 0, 1)
	applied, err := fsm.Apply(table, 1, &command.Entry{StampMs: 1000, Commands: []*command.Command{c}})
	if err != nil {
		t.Fatal(err)
	}
	results, _ := fsm.ValueResults(applied[0], 6)
	for i, r := range results {
		if r.Applied == r.OverQuota || r.OverQuota != (i == 2) {
			t.Errorf("write %d: got %+v; only the third one is over the quota", i, r)
		}
	}
}

func TestUnknownValueAction(t *testing.T) {
	c := fsm.WriteValuesCommand(redistable.WriteValuesRequest{Tenant: "t", Writes: []redistable.ValueWrite{{Action: 77}}}, "s", 0, 1)
	_, err := fsm.Apply(fsmtest.NewTable(), 1, &command.Entry{Commands: []*command.Command{c}})
	if !errors.Is(err, fsm.ErrUnknownCommand) {
		t.Errorf("got %v, want ErrUnknownCommand, because the other nodes may know the action", err)
	}
}

func FuzzDecodeValue(f *testing.F) {
	f.Add((&fsm.Value{Data: []byte("d"), WrittenAt: 5, ExpiresAt: 7, DueAt: 6, Lease: 9}).Append(nil))
	f.Add((&fsm.Session{ExpiresAt: 7, Lanes: []fsm.Lane{{Sequence: 5, Results: []byte("r")}}}).Append(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		if v, err := fsm.DecodeValue(b); err == nil {
			if again, err := fsm.DecodeValue(v.Append(nil)); err != nil || !cmp.Equal(v, again) {
				t.Fatalf("encoding and decoding the value again: got %+v, %v, want %+v", again, err, v)
			}
		} else if !errors.Is(err, fsm.ErrCorrupt) {
			t.Fatal(err)
		}
		if s, err := fsm.DecodeSession(b); err == nil {
			if again, err := fsm.DecodeSession(s.Append(nil)); err != nil || !cmp.Equal(s, again) {
				t.Fatalf("encoding and decoding the session again: got %+v, %v, want %+v", again, err, s)
			}
		} else if !errors.Is(err, fsm.ErrCorrupt) {
			t.Fatal(err)
		}
	})
}
