// Package check finds violations of the specification in the history of a round.
package check

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/onced/onced/lab/chaos/history"
	"github.com/onced/onced/lab/linear"
)

// The names of the checks.
const (
	Linearizability = "linearizability" // one order of a key's calls explains all responses
	Executions      = "executions"      // a token has one holder, and a key under hold runs once
	Tokens          = "tokens"          // tokens increase
	Records         = "records"         // every node has every acknowledged completion
	Tables          = "tables"          // the nodes' tables have the same checksum
	Comparison      = "comparison"      // the comparison on demand reports no difference, and leaves out no healthy node
	Tampering       = "tampering"       // onced finds the damage to a running node's table, stops that node, and reports the incident
	Restore         = "restore"         // a backup, its restore, and the end of its gaps succeed
	Reads           = "reads"           // no node returns a record that was never written
	Charges         = "charges"         // the provider's charges match the clients' responses
	Guards          = "guards"          // the shop's ledger has one payment for each order, and no refunds that overlap
	Pays            = "pays"            // the same for the orders of the route with pays
	Keyless         = "keyless"         // the same without keys, and a response is shared only briefly and within its account
	Bills           = "bills"           // a failing service charges each bill once, and only a route without a lookup needs an operator
	Late            = "late"            // a remembered request does not run again, and no other request gets key_expired
	Outcomes        = "outcomes"        // the gateways settle every unknown outcome of an order
	Ghosts          = "ghosts"          // no reservation remains without a holder
	Leases          = "leases"          // no lease ends early
	Nodes           = "nodes"           // no node ends unexpectedly, and all recover
	Progress        = "progress"        // no pause exceeds its limit
	Findings        = "findings"        // no node reports a warning, or a problem that no fault has caused
)

// Violation is a violation of the specification.
type Violation struct {
	Check string `json:"check"`
	Key   string `json:"key,omitempty"`
	Text  string `json:"text"`
}

func (v Violation) String() string {
	if v.Key == "" {
		return v.Check + ": " + v.Text
	}
	return fmt.Sprintf("%s: %s: %s", v.Check, v.Key, v.Text)
}

// checker collects the violations in a history.
type checker struct {
	*history.History
	found []Violation
}

func (c *checker) add(check, key, format string, args ...any) {
	c.found = append(c.found, Violation{check, key, fmt.Sprintf(format, args...)})
}

// All runs all checks except the one for linearizability. The map charges contains the IDs of the
// payment provider's charges by key. The function starts returns how often a node has been started,
// or 0 if it was removed.
func All(h *history.History, charges map[string][]string, starts func(node string) int) []Violation {
	c := &checker{History: h}
	c.executions()
	c.tokens()
	c.records()
	c.reads()
	c.charges(charges)
	c.ghosts(starts)
	c.leases()
	c.late()
	return c.found
}

// Linear checks the calls of each key with porcupine, for at most perKey. It also returns the
// number of keys that it could not decide in time.
func Linear(calls []porcupine.Operation, perKey time.Duration) (found []Violation, undecided int) {
	illegal, open := linear.Check(calls, perKey)
	for _, ops := range illegal {
		found = append(found, Violation{Linearizability, ops[0].Input.(linear.Call).Key,
			fmt.Sprintf("no order of its %d calls explains the responses", len(ops))})
	}
	return found, len(open)
}

func (c *checker) executions() {
	holders, runs := map[uint64]history.Reservation{}, map[string]map[uint64]bool{}
	for _, r := range c.Reservations {
		if first, ok := holders[r.Token]; ok && (first.Owner != r.Owner || first.Key != r.Key) {
			c.add(Executions, r.Key, "token %d was issued to %s and, for %s, to %s", r.Token, r.Owner, first.Key, first.Owner)
		}
		holders[r.Token] = r
		if r.Executed && !r.Retry {
			if runs[r.Key] == nil {
				runs[r.Key] = map[uint64]bool{}
			}
			runs[r.Key][r.Token] = true
		}
	}
	for _, key := range slices.Sorted(maps.Keys(runs)) {
		if len(runs[key]) > 1 {
			c.add(Executions, key, "ran with the tokens %v although its policy is hold", slices.Sorted(maps.Keys(runs[key])))
		}
	}
	for _, r := range c.Rejections {
		switch {
		case r.Verb == "cancel":
			c.add(Executions, r.Key, "a cancel failed with %s", r.Code)
		case !r.Retry && r.Verb != "release": // a repeated release can find the key reserved by the next owner
			c.add(Executions, r.Key, "under hold, the %s call of the holder of token %d failed with %s", r.Verb, r.Token, r.Code)
		}
	}
}

// tokens finds tokens that do not increase: when the reserve was sent, a client had already
// received a token that was at least as large.
func (c *checker) tokens() {
	byBegin, byEnd := slices.Clone(c.Reservations), slices.Clone(c.Reservations)
	slices.SortFunc(byBegin, func(a, b history.Reservation) int { return cmp.Compare(a.Begin, b.Begin) })
	slices.SortFunc(byEnd, func(a, b history.Reservation) int { return cmp.Compare(a.End, b.End) })
	var largest history.Reservation // with the largest token received so far
	next := 0
	for _, r := range byBegin {
		for ; next < len(byEnd) && byEnd[next].End < r.Begin; next++ {
			if byEnd[next].Token > largest.Token {
				largest = byEnd[next]
			}
		}
		if r.Token <= largest.Token && r.Owner != largest.Owner {
			c.add(Tokens, r.Key, "got token %d after %s had got token %d", r.Token, largest.Key, largest.Token)
		}
	}
}

// records compares the acknowledged completions with the records that each node has after the
// faults.
func (c *checker) records() {
	completions := map[string]history.Completion{}
	for _, done := range c.Completions {
		if done.Acknowledged {
			completions[done.Key] = done
		}
	}
	for _, r := range c.Final {
		done, ok := completions[r.Key]
		switch {
		case !ok:
		case r.State != "completed":
			c.add(Records, r.Key, "acknowledged as completed with token %d, but %s on %s", done.Token, r.State, r.Node)
		case r.Token != done.Token || r.Body != done.Body:
			c.add(Records, r.Key, "completed as %q with token %d, but %s has %q with token %d",
				done.Body, done.Token, r.Node, r.Body, r.Token)
		}
	}
}

// reads finds records that do not match any client's calls: a response that nobody sent, or a token
// that belongs to another owner.
func (c *checker) reads() {
	type holder struct{ key, owner string }
	type response struct {
		key, body string
		token     uint64 // 0 for any
	}
	holders, sent := map[uint64]holder{}, map[response]bool{}
	for _, r := range c.Reservations {
		holders[r.Token] = holder{r.Key, r.Owner}
	}
	for _, done := range c.Completions {
		sent[response{done.Key, done.Body, done.Token}] = true
		sent[response{done.Key, done.Body, 0}] = true
	}
	for _, r := range slices.Concat(c.Reads, c.Final) {
		if r.State == "absent" {
			continue
		}
		if r.Token != 0 {
			if h, ok := holders[r.Token]; ok && h != (holder{r.Key, r.Owner}) {
				c.add(Reads, r.Key, "%s returned token %d with owner %s; it belongs to %s and %s",
					r.Node, r.Token, r.Owner, h.key, h.owner)
			}
			holders[r.Token] = holder{r.Key, r.Owner}
		}
		if r.State == "completed" && !sent[response{r.Key, r.Body, r.Token}] {
			c.add(Reads, r.Key, "%s returned the response %q with token %d, which no client sent", r.Node, r.Body, r.Token)
		}
	}
}

// charges compares the provider's charges with the clients' responses, which contain the ID of the
// charge. In the end, every order must have succeeded.
func (c *checker) charges(charges map[string][]string) {
	responses, checked, last := map[string]string{}, map[string]bool{}, map[string]string{}
	for _, r := range c.Charges {
		last[r.Key] = r.Code
		ids := charges[r.Key]
		if !checked[r.Key] && len(ids) > 1 {
			c.add(Charges, r.Key, "charged %d times: %s", len(ids), strings.Join(ids, ", "))
		}
		checked[r.Key] = true
		if r.Code != "" {
			continue
		}
		if !slices.ContainsFunc(ids, func(id string) bool { return strings.Contains(r.Body, `"`+id+`"`) }) {
			c.add(Charges, r.Key, "a client received %q, but the provider has the charges %q", r.Body, ids)
		}
		if first, ok := responses[r.Key]; ok && first != r.Body {
			c.add(Charges, r.Key, "clients received different responses: %q and %q", first, r.Body)
		}
		responses[r.Key] = r.Body
	}
	for _, key := range slices.Sorted(maps.Keys(last)) {
		if last[key] != "" {
			c.add(Charges, key, "after the faults, the order still fails with %s", last[key])
		}
	}
}

// ghosts finds reservations that no client holds.
func (c *checker) ghosts(starts func(node string) int) {
	final := map[string]history.Record{}
	for _, r := range c.Final {
		if r.State != "absent" && r.State != "completed" {
			final[r.Key] = r
		}
	}
	for _, f := range c.FailedReserves {
		// A node that was restarted or removed could not cancel the reservation (spec §3.7).
		if r, ok := final[f.Key]; ok && starts(f.Node) == f.Starts {
			c.add(Ghosts, f.Key, "%s returned 503 for the reserve, but the key is %s with token %d", f.Node, r.State, r.Token)
		}
	}
	for _, s := range c.Settled {
		if r, ok := final[s.Key]; ok && r.Owner == s.Owner {
			c.add(Ghosts, s.Key, "its client has finished, but it is %s on %s with the same owner and token %d",
				r.State, r.Node, r.Token)
		}
	}
}

// EarliestLeaseEnd returns the earliest time at which a lease can end if most clocks are right. The
// cluster's time runs at most 1 percent fast, and moves by at most 100 ms when all nodes restart
// (spec §3.1).
func EarliestLeaseEnd(l history.Lease) int64 {
	return l.Sent + int64(l.Length-l.Length/100-100*time.Millisecond)
}

func (c *checker) leases() {
	for _, l := range c.Leases {
		if l.State != "in_progress" && l.At < EarliestLeaseEnd(l) {
			elapsed := time.Duration(l.At - l.Sent).Round(time.Millisecond)
			c.add(Leases, l.Key, "the lease of %s ended within %s: the key is %s", l.Length, elapsed, l.State)
		}
	}
}
