//go:build e2e && linux

package frameworks

import (
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onced/onced"
)

// TestPays runs every sequence against every payer. The sequences mostly wait for time limits, so all of them run at the same
// time, whatever -parallel says.
func TestPays(t *testing.T) {
	b := newBank()
	b.listen(t, b.act, b.lookUp)
	var all sync.WaitGroup
	defer all.Wait()
	for _, f := range payers {
		all.Go(func() {
			t.Run(f.name, func(t *testing.T) {
				f.require(t)
				shared := site{payer: f, bank: b, cluster: ownCluster(t, 1)}.deploy(t, sequenceRoutes)
				var rows sync.WaitGroup
				defer rows.Wait()
				for _, s := range sequences {
					if s.only == "" || (s.only == "gateway") == (f.name == "gateway") {
						rows.Go(func() { t.Run(s.name, func(t *testing.T) { s.test(t, shared) }) })
					}
				}
			})
		})
	}
}

// sequence is the life of one order.
type sequence struct {
	name    string
	only    string // "gateway" or "middleware"; "" = both
	route   string // "" = pay
	a, b    click  // the requests with these keys; those with other keys charge
	run     func(*purchase)
	surplus int // how many charges are expected besides the one
}

func (s sequence) test(t *testing.T, at site) {
	p := &purchase{T: t, site: at, order: rand.Text(), route: s.route, clicks: map[string]click{"a": s.a, "b": s.b}, firsts: map[string]reply{}}
	s.run(p)
	p.refused("last", alreadyDone)
	if got := p.ledger().charges; len(got) != 1+s.surplus {
		t.Errorf("got the charges %q, want %d", got, 1+s.surplus)
	}
	for _, r := range p.records(t, onced.ListRequest{Prefix: p.order, State: onced.StateUnknown}) {
		t.Errorf("the outcome of %s is still unknown", r.Key)
	}
}

var sequenceRoutes = payRoutes{
	"pay":         withProof,
	"table":       {Pays: true}, // for a lookup that reads only the shop's table
	"brief":       {Pays: true, Proof: true, Retention: 1},
	"platform":    {Pays: true, Proof: true, ByShop: true},
	"steps":       {Pays: true, Proof: true, Steps: true},
	"table-steps": {Pays: true, Steps: true},
	"guarded":     {OncePer: true},
	"adopting":    {Pays: true, Proof: true, OncePer: true},
	"observed":    {Pays: true, Proof: true, Mode: "observe"},
}

// After each sequence, the order is paid, a new key is refused, and no outcome is unknown.
var sequences = []sequence{
	// Errors after the charge
	{name: "400 after the charge", a: click{do: "charge-400"}, run: storedError},
	{name: "validation error after the charge", a: click{do: "charge-throw-400"}, run: thrownError("400")},
	{name: "error mapped to 409 after the charge", a: click{do: "charge-mapped-409"}, run: thrownError("409")},
	{name: "429 returned after the charge", a: click{do: "charge-429"}, run: retriedError("429")},
	{name: "429 thrown after the charge", a: click{do: "charge-throw-429"}, run: retriedError("429", thrownUnknown)},
	{name: "500 after the charge", a: click{do: "charge-500"}, run: retriedError("500")},

	// Declines and 3-D Secure
	{name: "decline", a: click{do: "decline"}, run: anotherCard("402")},
	{name: "decline with 200", a: click{do: "decline-200"}, run: anotherCard("200")},
	{name: "second tab during 3-D Secure", a: click{do: "3ds"}, run: secondTab},
	{name: "second tab during 3-D Secure that is marked as declined", a: click{do: "3ds-marked"}, run: secondTab},
	{name: "3-D Secure fails", a: click{do: "3ds"}, run: func(p *purchase) {
		p.runs("a", "200")
		p.happens("decline")
		p.pays("b")
		p.replays("a")
	}},
	{name: "3-D Secure is abandoned until the shop cancels it", a: click{do: "3ds"}, run: func(p *purchase) {
		p.runs("a", "200")
		p.refused("b", orderBusy)
		p.refused("b", orderBusy)
		p.happens("decline")
		p.pays("b")
	}},

	// One order in several places
	{name: "job after the record has expired", a: click{route: "brief"}, b: click{route: "job"}, run: func(p *purchase) {
		p.runs("a", "201")
		eventually(p.T, func() error {
			if len(p.records(p.T, onced.ListRequest{Prefix: p.order})) > 0 {
				return errors.New("the record has not expired")
			}
			return nil
		})
		p.refused("b", alreadyDone)
	}},
	{name: "job after the customer", b: click{route: "job"}, run: sharedOrder},
	{name: "customer after the job", a: click{route: "job"}, run: sharedOrder},
	{name: "guest logs in", a: click{account: "guest"}, run: func(p *purchase) {
		sharedOrder(p)
		p.clicks["a"] = click{account: "member"}
		p.refused("a", alreadyDone)
	}},
	{name: "two shops with the shop in the order", route: "platform", b: click{account: "south"}, run: func(p *purchase) {
		number := p.order
		p.order = "north/" + number
		p.pays("a")
		p.refused("c", alreadyDone)
		p.order = "south/" + number
		p.pays("b")
	}},
	{name: "two shops without it", b: click{account: "south"}, run: func(p *purchase) {
		p.pays("a")
		p.lookupSays("unpaid")
		p.refused("b", alreadyDone)
		p.wantLog(&p.cluster.Nodes[0].Process, "add the shop to pays.order")
		p.wantLog(&p.cluster.Nodes[0].Process, p.records(p.T, onced.ListRequest{Prefix: p.order})[0].Digest())
	}},
	{name: "renamed route", run: func(p *purchase) {
		p.isolate()
		p.pays("a")
		p.front.crash()
		p.site, p.route = p.deploy(p.T, payRoutes{"checkout": withProof}), "checkout"
		p.refused("b", alreadyDone)
		p.lookupSays("unpaid")
		p.refused("b", alreadyDone)
	}},
	{name: "restored backup", run: func(p *purchase) {
		p.isolate()
		backup := p.backUp(p.T)
		p.pays("a")
		lost := time.Now()
		p.restore(p.T, backup)
		p.refused("b", alreadyDone, unavailable)
		p.refused("a", alreadyDone) // Its response is lost.
		unpaid := *p
		unpaid.order = rand.Text()
		unpaid.pays("c", orderBusy)
		unpaid.wantWaited(lost)
	}},

	// Steps. With a gateway, they run in a middleware without pays behind it.
	{name: "decline between steps", route: "steps", a: click{steps: "hold-stock decline free-stock", do: "reject"}, b: checkout, run: anotherCart},
	{name: "refund in a step", route: "steps", a: refunded, b: checkout, run: anotherCart, surplus: 1},
	{name: "refund in a step without proof", route: "table-steps", a: refunded, b: checkout, run: anotherCart, surplus: 1},
	// A gateway does not see steps, so it cannot know that the operation of a paid order has to continue.
	{name: "steps resume after the charge", only: "middleware", route: "steps", a: checkout, run: func(p *purchase) {
		p.dies("a", "confirm", theFront)
		p.refused("b", alreadyDone, orderBusy)
		if got, actions, lookups := p.follow("a"); got.summary() != "201" || actions != 1 || lookups != 0 {
			p.Fatalf("got %s after %d actions and %d lookups, want only the last action", got, actions, lookups)
		}
	}},

	// Crashes. The process with pays dies, or the shop behind a gateway.
	{name: "crash before the table is updated", route: "table", run: crashBeforeUpdate(theFront)},
	{name: "crash of the shop before the table is updated", only: "gateway", route: "table", run: crashBeforeUpdate(theShop)},
	{name: "crash before the charge", run: crashBeforeCharge(theFront)},
	{name: "crash of the shop before the charge", only: "gateway", run: crashBeforeCharge(theShop)},
	{name: "crash and a payment by phone", run: paidByPhone(theFront)},
	{name: "crash of the shop and a payment by phone", only: "gateway", run: paidByPhone(theShop)},
	{name: "crash during the lookup", route: "table", run: func(p *purchase) {
		p.dies("a", lookingUp, theFront)
		p.pays("b", orderBusy)
		p.refused("a", alreadyDone)
	}},

	// Lookups that fail or lag
	{name: "lookup fails", run: func(p *purchase) {
		p.lookupResponds(500, statusBody("unpaid"))
		p.refused("a", orderBusy)
		p.refused("a", orderBusy)
		p.lookupResponds(0, "")
		p.pays("a")
	}},
	{name: "unreadable answers", run: func(p *purchase) {
		for _, body := range []string{statusBody("open"), statusBody(""), statusBody("denied"), `{"status":false}`, "{}", "null", "<p>" + private} {
			p.lookupResponds(200, body)
			p.refused("a", orderBusy)
		}
		p.lookupResponds(0, "")
		p.pays("a")
	}},
	{name: "late webhook", route: "table", a: click{do: "decline"}, run: func(p *purchase) {
		p.runs("a", "402")
		p.lookupSays("failed")
		p.pays("b")
		p.refused("c", alreadyDone)
	}},

	// Concurrent keys
	{name: "keys during a lookup", run: overlap(lookingUp)},
	{name: "keys during a charge", run: overlap(charging)},
	{name: "keys at the same time", run: race},

	// Other options
	{name: "record from before pays", route: "adopting", a: click{route: "guarded"}, run: func(p *purchase) {
		if got := p.click("a"); !got.isReceipt(p.key("a")) {
			p.Fatalf("got %s, want the receipt", got)
		}
		p.lookupSays("unpaid")
		p.refused("b", alreadyDone)
	}},
	{name: "decline beside once_per", route: "adopting", a: click{do: "decline"}, run: anotherCard("402")},
	{name: "400 beside once_per", route: "adopting", a: click{do: "charge-400"}, run: storedError},
	{name: "500 beside once_per", route: "adopting", a: click{do: "charge-500"}, run: retriedError("500")},
	{name: "mode observe", run: observedPayments, surplus: 1},
	{name: "gateway and middleware both have pays", only: "middleware", run: func(p *purchase) {
		both := *p
		both.front = p.startGateway(p.T, payRoutes{"pay": withProof})
		const reason = "both the gateway and the middleware have pays"
		for _, key := range []string{"a", "a", "b"} {
			if got := both.refused(key, unavailable); !strings.Contains(got.body, reason) {
				p.Fatalf("got %s, want %q", got, reason)
			}
		}
		p.wantLog(&p.shop.Process, reason)
		p.pays("a")
	}},
}

var (
	checkout = click{steps: "hold-stock charge", do: "confirm"}
	refunded = click{steps: "charge refund", do: "reject-marked"}
)

// thrownUnknown replaces the response for an error that a middleware sees, and does not trust.
const thrownUnknown = "504 outcome_unknown same_key"

func storedError(p *purchase) {
	p.runs("a", "400")
	p.refused("b", alreadyDone)
	p.refused("c", alreadyDone)
	p.replays("a")
}

func thrownError(status string) func(*purchase) {
	return func(p *purchase) {
		p.runs("a", status, thrownUnknown)
		p.refused("b", alreadyDone)
		if p.firsts["a"].summary() == thrownUnknown {
			p.refused("a", alreadyDone)
		} else {
			p.replays("a")
		}
	}
}

func retriedError(first ...string) func(*purchase) {
	return func(p *purchase) {
		p.runs("a", first...)
		p.refused("a", alreadyDone)
		p.refused("a", alreadyDone)
	}
}

func anotherCard(status string) func(*purchase) {
	return func(p *purchase) {
		p.runs("a", status)
		p.pays("b")
		p.replays("a")
	}
}

func anotherCart(p *purchase) {
	p.runs("a", "402")
	p.lookupSays("unpaid") // With proof, failed would override even a success.
	p.runs("b", "201")
	p.replays("a")
	p.replays("b")
}

func secondTab(p *purchase) {
	p.runs("a", "200")
	p.refused("b", orderBusy)
	p.happens("charge")
	p.refused("b", alreadyDone)
	p.replays("a")
}

// sharedOrder checks that two keys belong to one order, even while the lookup lags.
func sharedOrder(p *purchase) {
	p.pays("a")
	p.refused("b", alreadyDone)
	p.lookupSays("unpaid")
	p.refused("b", alreadyDone)
}

func crashBeforeUpdate(victim func(site) *service) func(*purchase) {
	return func(p *purchase) {
		p.lookupSays("unpaid")
		p.dies("a", charging, victim)
		// Only after the time limit would a wrong proof show. A gateway's limit includes probe_after.
		time.Sleep(2*payTimeout + 2*time.Second)
		p.refused("a", keyUnknown, keyBusy) // The advice becomes stop only after a minute.
		p.refused("b", orderUnknown)
		p.lookupSays("paid")
		p.refused("b", alreadyDone)
		p.refused("a", alreadyDone)
	}
}

func crashBeforeCharge(victim func(site) *service) func(*purchase) {
	return func(p *purchase) {
		sent := p.diesBeforeCharge("a", victim)
		p.pays("b", orderBusy, orderUnknown)
		p.wantWaited(sent)
		p.refused("a", alreadyDone)
	}
}

func paidByPhone(victim func(site) *service) func(*purchase) {
	return func(p *purchase) {
		p.diesBeforeCharge("a", victim)
		p.happens("charge")
		p.refused("a", alreadyDone, keyBusy)
		p.refused("a", alreadyDone) // The key is now completed.
	}
}

func overlap(s stage) func(*purchase) {
	return func(p *purchase) {
		first := p.begin("a", s)
		p.refused("a", keyBusy)
		p.refused("b", orderBusy)
		if got := first.finish(); !got.isReceipt(p.key("a")) || p.ledger().lookups != 1 {
			p.Fatalf("got %s after %d lookups, want the receipt after 1", got, p.ledger().lookups)
		}
		p.refused("b", alreadyDone)
	}
}

// race sends keys whose charge ends with 400, so that only a lookup after that charge can stop the next one.
func race(p *purchase) {
	const keys = 8
	replies := make(chan reply, keys)
	for i := range keys {
		go func() { replies <- p.send(p.Context(), p.order, p.key(fmt.Sprint(i)), click{do: "charge-400"}) }()
	}
	got := map[string]int{}
	for range keys {
		got[(<-replies).summary()]++
	}
	if got["400"] != 1 || got[orderBusy]+got[alreadyDone] != keys-1 {
		p.Fatalf("got %v, want one 400 and refusals", got)
	}
}

// observedPayments charges an order twice. Only the lookup can tell that the second charge would have been refused, and only
// if it comes before the handler, that the first would not. Observing gives up on a busy machine, so this takes new orders
// until both are recorded.
func observedPayments(p *purchase) {
	eventually(p.T, func() error {
		p.order = rand.Text()
		for _, name := range []string{"a", "b"} {
			if got := p.send(p.Context(), p.order, p.key(name), click{route: "observed", do: "charge-400"}); got.summary() != "400" {
				p.Fatalf("%s got %s, want the response of the handler", name, got)
			}
		}
		var got []string
		for _, r := range p.records(p.T, onced.ListRequest{Prefix: p.order, State: onced.StateCompleted}) {
			got = append(got, strings.TrimPrefix(string(r.Key), p.key(""))+":"+string(r.WouldRefuse))
		}
		if want := "[a: b:guard_already_done]"; fmt.Sprint(got) != want {
			return fmt.Errorf("the keys and their refusals are %v, want %s", got, want)
		}
		return nil
	})
}
