package admin

import (
	"fmt"
	"testing"

	"pgregory.net/rapid"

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

func TestMarkRepeatsAgreesWithComparingAllPairs(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		pick := func(texts ...string) string { return rapid.SampledFrom(texts).Draw(t, "text") }
		chance := func() bool { return rapid.Bool().Draw(t, "chance") }
		records := make([]onced.Record, rapid.IntRange(2, 30).Draw(t, "count"))
		for i := range records {
			s := &onced.Subject{Labels: map[string]string{pick("a", "b"): "7"}}
			for range rapid.IntRange(0, 2).Draw(t, "labels") {
				s.Labels[pick("a", "b", "c", fmt.Sprint("own", i))] = pick("7", "8")
			}
			if chance() {
				s.OncePer = onced.Guard{Label: pick(s.LabelNames()...), Name: pick("x", "y"), AcrossAccounts: chance()}
			}
			if chance() {
				s.Pays = onced.OrderGuard{Label: pick(s.LabelNames()...), Name: pick("x", "y")}
			}
			if chance() {
				s = s.Erased(func(string) (digest [8]byte) { return digest })
			}
			records[i] = onced.Record{
				ID:    onced.ID{Tenant: pick("t", "u", "shop/t"), Scope: pick("", "s"), Key: onced.Key(fmt.Sprint(i))},
				Route: pick("", "pay"), Request: pick("", "POST /1", "POST /2"), CreatedAt: onced.Instant(i), Subject: s,
			}
		}
		MarkRepeats(records, "7")
		for i, r := range records {
			var got, want onced.Key
			for _, earlier := range records[:i] {
				if isLike(&r, &earlier, "7") {
					want = earlier.Key
				}
			}
			if r.Repeats != nil {
				got = r.Repeats.Of.Key
			}
			if got != want {
				t.Fatalf("key %d repeats %q, want %q", i, got, want)
			}
		}
	})
}

// isLike is the rule of MarkRepeats for one pair of records.
func isLike(r, other *onced.Record, value string) bool {
	if r.Subject == nil || other.Subject == nil || onced.ServiceOf(r.Tenant) != onced.ServiceOf(other.Tenant) {
		return false
	}
	a, b := r.Subject, other.Subject
	if a.HasOrder() && b.HasOrder() {
		return a.Pays.Name == b.Pays.Name && onced.SameLabelValue(a.Labels[a.Pays.Label], b.Labels[b.Pays.Label])
	}
	if a.OncePer != (onced.Guard{}) && b.OncePer != (onced.Guard{}) {
		return a.OncePer.Name == b.OncePer.Name &&
			onced.SameLabelValue(a.Labels[a.OncePer.Label], b.Labels[b.OncePer.Label]) &&
			(r.Tenant == other.Tenant || a.OncePer.AcrossAccounts)
	}
	shared := false
	for name, v := range a.Labels {
		if w, ok := b.Labels[name]; ok && !onced.SameLabelValue(v, w) {
			return false
		}
		shared = shared || onced.SameLabelValue(v, value) && onced.SameLabelValue(b.Labels[name], value)
	}
	sameKind := r.Route == other.Route && (r.Route != "" || r.Request == other.Request && r.Scope == other.Scope)
	return shared && sameKind && (r.Tenant == other.Tenant || r.Request != "" && r.Request == other.Request)
}

// TestMarkRepeatsGrowsLinearly counts allocations, which each comparison has. Each order also has a label of its own.
func TestMarkRepeatsGrowsLinearly(t *testing.T) {
	allocations := func(count int) float64 {
		records := make([]onced.Record, count)
		for i := range records {
			labels := map[string]string{"customer": "ann", "order": fmt.Sprint(i), fmt.Sprint("item", i): "1"}
			records[i].Subject = &onced.Subject{Labels: labels}
		}
		return testing.AllocsPerRun(1, func() { MarkRepeats(records, "ann") })
	}
	if few, many := allocations(100), allocations(1000); many > 15*few {
		t.Errorf("ten times the records take %.0f times the allocations", many/few)
	}
}
