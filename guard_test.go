package onced

import "testing"

func TestMarkRepeats(t *testing.T) {
	const none = RepeatCause("")
	guarded := func(r *Record, name string) { r.Subject.OncePer = Guard{Label: "order", Name: name} }
	for name, c := range map[string]struct {
		change func(first, second *Record)
		want   RepeatCause
	}{
		"the same request": {func(_, _ *Record) {}, RepeatSameRequest},
		"another body":     {func(_, b *Record) { b.Fingerprint = "g" }, RepeatOtherRequest},
		"allowed":          {func(a, _ *Record) { a.Allowed = true }, RepeatAllowed},
		"declined":         {func(a, _ *Record) { a.Declined = true }, RepeatAfterDecline},
		"slow":             {func(a, _ *Record) { a.CompletedAt = 30 }, RepeatWhileRunning},
		"unknown":          {func(a, _ *Record) { a.State, a.CompletedAt, a.LeaseExpiresAt = StateUnknown, 0, 15 }, RepeatAfterUnknown},
		"settled later":    {func(a, _ *Record) { a.CompletedAt, a.Attempts = 30, []Attempt{{UnknownAt: 15}} }, RepeatAfterUnknown},
		"a new login":      {func(_, b *Record) { b.Tenant = "u" }, RepeatOtherAccount},
		"a refund":         {func(_, b *Record) { b.Route = "POST /refund" }, none},
		"another order":    {func(_, b *Record) { b.Subject.Labels["invoice"] = "2" }, none},
		"a shared guard":   {func(a, b *Record) { guarded(a, "pay"); guarded(b, "pay"); b.Route = "POST /v2/pay" }, RepeatSameRequest},
		"two guards":       {func(a, b *Record) { guarded(a, "pay"); guarded(b, "refund") }, none},
		"another shop":     {func(a, b *Record) { guarded(a, "pay"); guarded(b, "pay"); b.Tenant = "u" }, none},
	} {
		record := func(key Key, at Instant) Record {
			return Record{
				ID: ID{Tenant: "t", Key: key}, State: StateCompleted, Route: "POST /pay", Request: "POST /pay/7", CreatedAt: at, CompletedAt: at + 1,
				Subject: &Subject{Labels: map[string]string{"order": "7", "invoice": "1"}},
			}
		}
		records := []Record{record("second", 20), record("first", 10)}
		c.change(&records[1], &records[0])
		MarkRepeats(records, "7")
		got := none
		if r := records[0].Repeats; r != nil && r.Of.Key == "first" && r.Cause.Text() != "" {
			got = r.Cause
		}
		if got != c.want || records[1].Repeats != nil {
			t.Errorf("%s: got %q and %+v, want %q and none", name, got, records[1].Repeats, c.want)
		}
	}
}
