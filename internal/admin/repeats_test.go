package admin

import (
	"testing"

	"github.com/onced/onced"
)

func TestMarkRepeats(t *testing.T) {
	const none = onced.RepeatCause("")
	guarded := func(r *onced.Record, name string) { r.Subject.OncePer = onced.Guard{Label: "order", Name: name} }
	for name, c := range map[string]struct {
		change func(first, second *onced.Record)
		want   onced.RepeatCause
	}{
		"the same request": {func(_, _ *onced.Record) {}, onced.RepeatSameRequest},
		"another body":     {func(_, b *onced.Record) { b.Fingerprint = "g" }, onced.RepeatOtherRequest},
		"allowed":          {func(a, _ *onced.Record) { a.Allowed = true }, onced.RepeatAllowed},
		"declined":         {func(a, _ *onced.Record) { a.Declined = true }, onced.RepeatAfterDecline},
		"slow":             {func(a, _ *onced.Record) { a.CompletedAt = 30 }, onced.RepeatWhileRunning},
		"unknown":          {func(a, _ *onced.Record) { a.State, a.CompletedAt, a.LeaseExpiresAt = onced.StateUnknown, 0, 15 }, onced.RepeatAfterUnknown},
		"settled later":    {func(a, _ *onced.Record) { a.CompletedAt, a.Attempts = 30, []onced.Attempt{{UnknownAt: 15}} }, onced.RepeatAfterUnknown},
		"a new login":      {func(_, b *onced.Record) { b.Tenant = "u" }, onced.RepeatOtherAccount},
		"a refund":         {func(_, b *onced.Record) { b.Route = "POST /refund" }, none},
		"another order":    {func(_, b *onced.Record) { b.Subject.Labels["invoice"] = "2" }, none},
		"a shared guard":   {func(a, b *onced.Record) { guarded(a, "pay"); guarded(b, "pay"); b.Route = "POST /v2/pay" }, onced.RepeatSameRequest},
		"two guards":       {func(a, b *onced.Record) { guarded(a, "pay"); guarded(b, "refund") }, none},
		"another shop":     {func(a, b *onced.Record) { guarded(a, "pay"); guarded(b, "pay"); b.Tenant = "u" }, none},
	} {
		record := func(key onced.Key, at onced.Instant) onced.Record {
			return onced.Record{
				ID: onced.ID{Tenant: "t", Key: key}, State: onced.StateCompleted, Route: "POST /pay", Request: "POST /pay/7", CreatedAt: at, CompletedAt: at + 1,
				Subject: &onced.Subject{Labels: map[string]string{"order": "7", "invoice": "1"}},
			}
		}
		records := []onced.Record{record("second", 20), record("first", 10)}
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
