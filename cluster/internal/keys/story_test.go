package keys_test

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/reports"
	"github.com/onced/onced/internal/stored"
	"github.com/onced/onced/internal/wire"
	"github.com/onced/onced/lab/testenv"
)

var routeKinds = map[string]routeKind{
	"plain": {}, "wait": {waits: true}, "on_unknown retry": {repeats: true}, "lookup": {looksUp: true},
	"omit_response": {omits: true}, "tombstone": {tombstoned: true},
	"once_per": {oncePer: true}, "once_per with retry": {oncePer: true, repeats: true},
	"pays": {pays: true}, "pays with proof": {pays: true, proof: true}, "pays with wait": {pays: true, waits: true},
	"observe": {mode: "observe"}, "emergency": {mode: "emergency", pays: true},
}

var (
	crash       = plan{status: http.StatusBadGateway, uncharged: true}
	crashedLate = plan{status: http.StatusBadGateway}
	decline     = plan{status: http.StatusPaymentRequired, uncharged: true}
	slow        = plan{duration: 3 * time.Second}
)

// keyStates bring the key k into a state.
var keyStates = map[string]func(s *shop){
	"unused":    func(*shop) {},
	"completed": func(s *shop) { s.click("k", plan{}) },
	"sent twice": func(s *shop) {
		s.click("k", plan{})
		s.click("k", plan{})
	},
	"declined":            func(s *shop) { s.click("k", decline) },
	"running":             func(s *shop) { s.click("k", slow) },
	"unknown and charged": func(s *shop) { s.click("k", crashedLate) },
	"unknown for a while": func(s *shop) {
		s.click("k", crash)
		time.Sleep(2 * time.Minute)
	},
	"unknown, then another click": func(s *shop) {
		s.click("k", crashedLate)
		s.click("other", plan{})
	},
	"released":                   func(s *shop) { releaseThen(s) },
	"released, another paid":     func(s *shop) { releaseThen(s, plan{}) },
	"released, another runs":     func(s *shop) { releaseThen(s, slow) },
	"released, another unknown":  func(s *shop) { releaseThen(s, crash) },
	"released, another declined": func(s *shop) { releaseThen(s, decline) },
	"released before a gap": func(s *shop) {
		releaseThen(s)
		s.node.openGap()
	},
	"refused": func(s *shop) {
		s.click("other", plan{})
		s.click("k", plan{})
	},
	"erased":         func(s *shop) { eraseAfter(s, plan{}) },
	"erased unknown": func(s *shop) { eraseAfter(s, crash) },
	"ended": func(s *shop) {
		s.click("k", plan{})
		s.node.ahead.Add((25 * time.Hour).Milliseconds())
	},
	"imported unknown": func(s *shop) {
		item := admin.Item{ID: s.id("k"), State: onced.StateUnknown, Attempt: 1, Request: "POST /orders/7/pay"}
		s.click("other", decline)
		_, err := s.calls.Import(s.t.Context(), admin.ImportRequest{Items: []admin.Item{item}})
		s.must(err)
	},
}

func releaseThen(s *shop, others ...plan) {
	s.click("k", crash)
	s.release("k")
	for _, p := range others {
		s.click("other", p)
	}
}

func eraseAfter(s *shop, p plan) {
	s.click("k", p)
	_, err := s.calls.Erase(s.t.Context(), onced.EraseRequest{Tenant: "ann", Key: "k", Reason: "privacy"})
	s.must(err)
}

const observes = "A route with this name only observes. There, a retry can run the operation again, and guards refuse nothing."

// promises returns the outcomes that each sentence allows in a shop. It uses only the conditions that the sentence names.
func promises(s *shop) map[string][]string {
	const (
		done, unknown, running = "guard_already_done", "outcome_unknown", "request_in_progress"
		never                  = ". The operation does not run again."
	)
	when := func(condition bool, then []string, otherwise ...string) []string {
		if condition {
			return then
		}
		return otherwise
	}
	guarded := s.pays || s.oncePer
	return map[string][]string{
		"receives the same response" + never:  {replayed},
		"receives response_not_kept" + never:  {"response_not_kept"},
		"receives key_expired" + never:        {"key_expired"},
		"receives guard_already_done" + never: {done},
		"receives outcome_unknown" + never:    {unknown},
		"runs the operation.":                 {ran},

		observes: when(s.pays && s.paid, []string{done}, ran),
		"receives key_expired, unless it sets a tombstone that has ended. A different request can use the key.": {"key_expired"},
		"waits for the result if it is set to wait, and otherwise receives request_in_progress.": when(
			s.waits, []string{replayed}, running),
		"waits for another key if it is set to wait, and otherwise receives guard_in_progress.": when(
			s.waits, []string{done}, "guard_in_progress"),
		"receives outcome_unknown, unless a lookup of the order settles the key.": when(
			s.paid, []string{done}, when(s.proof, []string{ran}, unknown)...),
		"receives outcome_unknown, unless it has a lookup that finds out what happened.": when(
			s.looksUp, []string{replayed, ran, unknown}, unknown),
		"receives guard_outcome_unknown, unless a lookup settles the key that blocks it.": {"guard_outcome_unknown"},
		"receives guard_already_done, because another key has completed the operation.":   {done},
		"receives guard_already_done, because another key has paid the order. " +
			"That changes only if the lookup of the order says failed, or has no answer yet.": {done},
		"runs the operation only if the lookup of the order says unpaid or failed.": when(s.paid, []string{done}, ran),
		"runs the operation, unless a guard or the lookup of an order refuses it.": when(
			guarded && s.paid, []string{done}, ran),
		"can run the operation, unless a lookup or a guard prevents that.": when(
			s.looksUp || s.pays, []string{ran, running, "guard_in_progress", "unavailable"}, ran),
	}
}

// TestStoryPredictsRetry compares what a node says about a key with a real retry.
func TestStoryPredictsRetry(t *testing.T) {
	fronts := map[string]func(*shop, *reports.Store) http.Handler{"gateway": behindGateway, "middleware": inMiddleware}
	for frontName, front := range fronts {
		for kindName, kind := range routeKinds {
			for stateName, prepare := range keyStates {
				t.Run(frontName+"/"+kindName+"/"+stateName, func(t *testing.T) {
					t.Parallel()
					testenv.InVirtualTime(t, func(t *testing.T) {
						s := newShop(t, kind, front)
						prepare(s)
						compareWithRetry(s)
					})
				})
			}
		}
	}
}

func compareWithRetry(s *shop) {
	story := s.story("k")
	if strings.Contains(story.Headline.Text, "ran once") && (s.runsOf("k") != 1 || s.mode != "") {
		s.t.Errorf("the headline is %q after %d runs", story.Headline.Text, s.runsOf("k"))
	}
	var allowed []string
	s.change(func() {
		s.answers = true
		promise, hasCondition := strings.CutSuffix(story.Retry.Text, " But if its route only observes, a retry can run in any case.")
		if hasCondition && s.mode != "" {
			promise = observes
		}
		allowed = promises(s)[strings.TrimPrefix(promise, "A retry now ")]
	})
	if got := s.send("k"); !slices.Contains(allowed, got) {
		s.t.Errorf("the outcome is %s, but the node has said %q, which allows %v", got, story.Retry.Text, allowed)
	}
}

func TestStoryNamesWhatIsMissing(t *testing.T) {
	paid := &onced.Subject{Labels: map[string]string{"order": "7"}, Pays: onced.OrderGuard{Label: "order", Name: "payment"}}
	keyless := admin.KeyHistory{Facts: admin.Facts{Record: onced.Record{
		ID: onced.ID{Scope: stored.KeylessScope}, State: onced.StateCompleted, Subject: paid, Declined: true,
	}}}
	if text := keyless.Tell().Retry.Text; !strings.Contains(text, "gets no replay") {
		t.Errorf("a request without a key runs again after a decline, but the node says %q", text)
	}
	for want, front := range map[bool]func(*shop, *reports.Store) http.Handler{true: inMiddleware, false: behindGateway} {
		testenv.InVirtualTime(t, func(t *testing.T) {
			s := newShop(t, routeKind{pays: true}, front)
			keyStates["unknown and charged"](s)
			if details := fmt.Sprint(s.story("k").Details); strings.Contains(details, "needs a lookupName") != want {
				t.Errorf("got %s, want the advice about lookupName: %t", details, want)
			}
		})
	}
}

func TestRanOnceOnlyIfCertain(t *testing.T) {
	for name, tc := range map[string]struct {
		before, after func(s *shop)
		want          string
	}{
		"usual": {want: "The operation ran once and returned 201"},
		"gap":   {before: func(s *shop) { s.node.openGap() }, want: "The operation returned 201"},
		"deleted": {want: "The operation returned 201", before: func(s *shop) {
			s.click("k", plan{})
			s.must(s.calls.Forget(s.t.Context(), onced.ForgetRequest{ID: s.id("k"), Who: "alice"}))
		}},
		"protected after observing": {want: "The operation returned 201", after: func(s *shop) {
			s.node.reported = func() reports.Reported {
				return reports.Reported{Observed: []reports.ObservedCount{{Route: shopRoute, Result: reports.ObservedReplayed, Count: 1}}}
			}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) {
				s := newShop(t, routeKind{}, behindGateway)
				if tc.before != nil {
					tc.before(s)
				}
				s.click("k", plan{})
				if tc.after != nil {
					tc.after(s)
				}
				if got := s.story("k").Headline.Text; got != tc.want {
					t.Errorf("got %q, want %q", got, tc.want)
				}
			})
		})
	}
}

func (s *shop) wantListed(query string, want ...string) {
	s.t.Helper()
	page, err := wire.DecodeList(s.get("/v1/keys?" + query))
	s.must(err)
	var got []string
	for _, r := range page.Records {
		got = append(got, fmt.Sprint(r.Key, " ", admin.ResultOf(r), " ", len(admin.EarlierAttempts(r))))
	}
	if !slices.Equal(got, want) {
		s.t.Errorf("%s: got %q, want %q", query, got, want)
	}
}

// TestOrderListsEveryAttempt frees one key by a lookup, and one as an operator.
func TestOrderListsEveryAttempt(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		s := newShop(t, routeKind{pays: true, proof: true}, inMiddleware)
		s.click("a", crash)
		time.Sleep(time.Minute)
		s.click("b", crash)
		s.release("b")
		s.click("c", decline)
		s.click("d", plan{})
		s.click("e", plan{})
		for _, query := range []string{"label_value=7", "all_tenants=true&account=ann"} {
			s.wantListed(query+"&released=true", "a released 1", "b released 1", "c declined 0", "d succeeded 0")
			s.wantListed(query, "c declined 0", "d succeeded 0")
		}
		s.node.ahead.Add((25 * time.Hour).Milliseconds())
		s.wantListed("label_value=7&released=true")
	})
}

func TestErasureReachesReleasedKey(t *testing.T) {
	for name, request := range map[string]onced.EraseRequest{
		"label":   {AllTenants: true, LabelValue: "7", Reason: "privacy"},
		"account": {AllTenants: true, Account: "ann", Everything: true, Reason: "privacy"},
	} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) {
				s := newShop(t, routeKind{pays: true}, inMiddleware)
				releaseThen(s)
				result, err := s.calls.Erase(t.Context(), request)
				s.must(err)
				listed := string(s.get("/v1/keys?label_value=7&released=true"))
				if result.Records != 1 || strings.Contains(listed, `"7"`) || !strings.Contains(listed, `"erased_labels"`) {
					t.Errorf("erased %d records, and listed %s", result.Records, listed)
				}
			})
		})
	}
}

func TestReleasedKeyKeepsNoLabelsBelowServiceLevel(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		s := newShopAt(t, admin.ServiceLevel-1, routeKind{pays: true}, inMiddleware)
		releaseThen(s)
		s.wantListed("label_value=7&released=true")
		s.wantListed("released=true", "k released 1")
	})
}

func TestStoryHidesOperatorFromClient(t *testing.T) {
	c := newServiceCluster(t, onced.DefaultService)
	id := onced.ID{Tenant: "ann", Key: "k"}
	if _, err := c.calls.Reserve(t.Context(), onced.ReserveRequest{ID: id}); err != nil {
		t.Fatal(err)
	}
	if _, err := c.calls.Resolve(t.Context(), onced.ResolveRequest{ID: id, Force: true, Who: "alice", Reason: "a secret"}); err != nil {
		t.Fatal(err)
	}
	_, body := c.send(tokenOf(onced.DefaultService, "client"), "GET", "/v1/keys/k/history", nil)
	if !strings.Contains(body, `"Released by {value}","value":"an operator"`) || strings.Contains(body, "a secret") {
		t.Errorf("got %s", body)
	}
}
