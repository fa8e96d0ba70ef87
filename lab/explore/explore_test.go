package explore

import (
	"time"

	"github.com/onced/onced/internal/routelist"
)

// scenarios are the policies for an unknown outcome, with the defaults of a route. Only the
// retention is short, so that late calls can meet the next use of the key. With a short lease, a
// lease can expire while a call is in flight. The last scenarios have a gap.
var scenarios = []Scenario{
	{Name: "hold", Lease: 30_000, Retention: 2000, Tombstone: 1000, Timeout: 30_000, After: 30_000, Deadline: 10_000, Requests: 3},
	{Name: "lookup", LookUp: true, Lease: 30_000, Retention: 2000, Timeout: 30_000, After: 30_000, Deadline: 10_000, Requests: 3},
	{Name: "retry", Retry: true, Lease: 30_000, Retention: 2000, Timeout: 30_000, After: 30_000, Deadline: 10_000, Requests: 3},
	{Name: "short lease", LookUp: true, Lease: 2000, Retention: 2000, Timeout: 1000, After: 1000, Deadline: 6000, Requests: 2},
	withGap("restore", routelist.GapRestore, 3, false),
	withGap("shared lookup", routelist.GapRestore, 2, true),
	withGap("change", routelist.GapChange, 2, false),
}

func withGap(name string, cause routelist.GapCause, requests uint8, shared bool) Scenario {
	return Scenario{
		Name: name, LookUp: true, Gap: cause, Shared: shared,
		Lease: 2000, Retention: 3_600_000, Timeout: 10_000, After: 1000, Deadline: 6000, Requests: requests,
	}
}

// services are the scenarios without a gateway.
var services = []Service{
	{Name: "client lookup", Requests: 3, Polls: 2, Fewer: 1},
	{Name: "client restore", Requests: 2, Polls: 1, Restore: true, Fewer: 1},
	{Name: "client shared lookup", Requests: 2, Polls: 1, Restore: true, Shared: true, Fewer: 1},
	{Name: "steps", Requests: 3, Fewer: 1, Steps: []Step{{LookUp: true}, {}, {Retry: true}}},
	{Name: "caught step", Requests: 3, Fewer: 1, Steps: []Step{{Retry: true, Caught: true}, {LookUp: true}}},
	{Name: "parallel steps", Requests: 2, Fewer: 1, Parallel: true, Steps: []Step{{LookUp: true}, {LookUp: true, Caught: true}}},
	{Name: "restored steps", Requests: 2, Restore: true, Fewer: 2, Steps: []Step{{LookUp: true}, {LookUp: true}}},
}

// orders are the scenarios with a guard.
var orders = []Order{
	{Name: "order", Keys: 3, Requests: 3, Allow: true, Fewer: 1},
	{Name: "order lookup", Keys: 2, Requests: 3, LookUp: true, Fewer: 1},
	{Name: "order retry", Keys: 2, Requests: 3, Retry: true},
	{Name: "order expiry", Keys: 2, Requests: 3, Expires: true, Fewer: 1},
	{Name: "order client", Keys: 2, Requests: 3, Client: true, LookUp: true, Fewer: 1},
	{Name: "order steps", Keys: 2, Requests: 3, Client: true, LookUp: true, Steps: 2, Fewer: 1},
	{Name: "order restore", Keys: 2, Requests: 3, Client: true, LookUp: true, Steps: 1, Restore: true, Fewer: 2},
	{Name: "refunds", Keys: 3, Requests: 3, LookUp: true, OneAtATime: true, Fewer: 1},
	{Name: "refund steps", Keys: 2, Requests: 3, Client: true, Steps: 2, OneAtATime: true, Fewer: 2},
}

// payments are the scenarios with the lookup of an order.
var payments = []Pays{
	{Name: "pays", Requests: 3, Periods: 3, Proof: true},
	{Name: "pays without proof", Requests: 3, Periods: 2},
	{Name: "pays restore", Requests: 2, Periods: 3, Proof: true, Restore: true},
	{Name: "pays resume", Requests: 2, Periods: 3, Proof: true, Named: true},
	{Name: "pays race", Requests: 3, Periods: 1, Proof: true, Named: true}, // a first attempt, a resume, and a retry
}

// months are the scenarios with remembered requests.
var months = []Late{
	{Name: "late retry", Runs: 3, Actions: 1, Requests: []lateRequest{
		{account: "ann", key: "A", payload: "X"},
		{account: "ann", key: "A", payload: "Y"},
	}},
	{Name: "late periods", Runs: 2, Actions: 1, Requests: []lateRequest{
		{account: "ann", key: "A", payload: "X", oncePer: true},
		{account: "ann", key: "A", payload: "X", tombstone: day},
		{account: "ann", key: "A", payload: "X", tombstone: day / 2}, // Its period ends exactly at the second moment.
		{account: "ann", key: "A", payload: "X", retention: day - time.Second},
		{account: "ann", key: "A", payload: "X", retention: 30 * day},
		{account: "ann", key: "B", payload: "X", oncePer: true, tombstone: day},
	}},
	{Name: "late order", Runs: 2, Actions: 2, Requests: []lateRequest{
		{account: "ann", key: "A", payload: "X", oncePer: true},
		{account: "ann", key: "A", payload: "Y"},
		{account: "ann", key: "B", payload: "X", oncePer: true},
	}},
	{Name: "late accounts", Runs: 2, Actions: 1, Requests: []lateRequest{
		{account: "ann", key: "A", payload: "X", oncePer: true, across: true},
		{account: "ann", key: "B", payload: "X", oncePer: true},
		{account: "bob", key: "A", payload: "X", oncePer: true, across: true},
		{account: "bob", key: "B", payload: "X", oncePer: true},
	}},
	{Name: "late observer", Runs: 2, Actions: 1, Requests: []lateRequest{
		{account: "ann", key: "A", payload: "X", oncePer: true},
		{account: "ann", key: "B", payload: "X", oncePer: true, observes: true},
	}},
	{Name: "late limit", Runs: 3, Limit: 2, Requests: []lateRequest{
		{account: "ann", key: "A", payload: "X"},
		{account: "ann", key: "B", payload: "X", oncePer: true},
	}},
	{Name: "late limit with an operator", Runs: 2, Actions: 1, Limit: 3, Requests: []lateRequest{
		{account: "ann", key: "A", payload: "X"},
		{account: "ann", key: "B", payload: "X", oncePer: true, across: true},
	}},
	{Name: "late upgrade", Runs: 2, Actions: 1, Upgrade: true, Requests: []lateRequest{
		{account: "ann", key: "A", payload: "X"},
		{account: "ann", key: "B", payload: "X", oncePer: true},
	}},
}
