//go:build e2e && long && linux

package frameworks

import (
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/onced/onced/lab/testenv"
)

// rivals are a Java worker and a handler of FastAPI, which pay the same orders with different keys.
type rivals struct {
	*payday
	java   *worker
	python site
}

func payBesidePython(d *payday) {
	fastapi := payers[slices.IndexFunc(payers, func(f framework) bool { return f.name == "fastapi" })]
	fastapi.require(d.T)
	d.bank.listen(d.T, d.bank.act, d.bank.lookUp)
	r := rivals{d, d.startWorker("java", ""), site{payer: fastapi, bank: d.bank, cluster: d.cluster}.deploy(d.T, payRoutes{"pay": withProof})}
	r.replayEachOther()
	// During the winner's lookup, the bank would tell both sides that the order is unpaid.
	for _, s := range []stage{lookingUp, charging} {
		r.javaWins(s)
		r.pythonWins(s)
	}
	r.raceFreely()

	declined := payoutOf("declined")
	declined.Card = "declined"
	r.want("a declined card in Java", r.java.pay(declined), "declined tr_declined")
	r.want("Python after that decline", r.post(declined.Order), "201")

	changed := payoutOf("changed")
	r.onceInPython(changed)
	changed.Amount++
	if got := r.java.pay(changed); !strings.Contains(got, "idempotency_conflict") {
		r.Errorf("Python's key with another amount: got %q, want a conflict", got)
	}
	r.java.finish(1)
}

func (r rivals) want(what, got, want string) {
	r.Helper()
	if got != want {
		r.Fatalf("%s: got %q, want %q", what, got, want)
	}
}

// post sends one request to the handler, and returns the summary of the reply.
func (r rivals) post(order string) string {
	return r.python.send(r.Context(), order, "click-"+order, click{}).summary()
}

// onceInPython returns the result of Python's once, in the words of a worker.
func (r rivals) onceInPython(p payout) string {
	cmd := exec.CommandContext(r.Context(), "python3", "-B", "services/python/payout.py", p.String())
	cmd.Env = append(r.environment(), "PYTHONPATH="+root+"/clients/python", "PYTHONUTF8=1", "PROVIDER="+r.transfers+"python")
	cmd.Stderr = r.Output()
	out, err := cmd.Output()
	must(r.T, err)
	return "paid " + strings.TrimSpace(string(out))
}

func (r rivals) replayEachOther() {
	once := map[string]func(payout) string{"Java": r.java.pay, "Python": r.onceInPython}
	for first, second := range map[string]string{"Java": "Python", "Python": "Java"} {
		p := payout{Key: "payout-50%/+?" + first, Order: first, Card: `"café" <€> 💳`, Amount: 1<<53 - 1}
		want := "paid " + transferOf(p.Order, 0).ID
		r.want("the first call in "+first, once[first](p), want)
		r.want("the replay in "+second, once[second](p), want)
		r.wantPayer(p.Order, p.Key)
		r.count(fmt.Sprintf("replayed: a key of %s in %s", first, second))
	}
}

// javaWins holds the worker at a stage, while the handler tries to pay.
func (r rivals) javaWins(s stage) {
	p := payoutOf("java-" + string(s))
	h := r.bank.hold(r.T, s, p.Order)
	r.java.send(p)
	awaitEvent(r.T, h.reached, "Java's "+string(s))
	r.want("Python during Java's "+string(s), r.post(p.Order), orderBusy)
	h.release()
	r.want("Java", r.java.awaitResults(), "paid "+transferOf(p.Order, 0).ID)
	r.want("Python afterward", r.post(p.Order), alreadyDone)
	r.wantPayer(p.Order, p.Key)
	r.count("forced race: Java won")
}

// pythonWins holds the handler at a stage, while the worker tries to pay.
func (r rivals) pythonWins(s stage) {
	p := payoutOf("python-" + string(s))
	h := r.bank.hold(r.T, s, p.Order)
	summary := make(chan string, 1)
	go func() { summary <- r.post(p.Order) }()
	awaitEvent(r.T, h.reached, "Python's "+string(s))
	r.java.send(p)
	eventually(r.T, func() error {
		if !slices.ContainsFunc(r.java.logged(retryLine), func(m []string) bool { return m[1] == p.Key && m[2] == "guard_in_progress" }) {
			return fmt.Errorf("the worker was not refused during Python's %s", s)
		}
		return nil
	})
	h.release()
	r.want("Python", <-summary, "201")
	r.want("Java afterward", r.java.awaitResults(), orderPaid)
	r.wantPayer(p.Order, "click-"+p.Order)
	r.count("forced race: Python won")
}

// raceFreely starts both sides at about the same time. After each order, the loser gets more of a head start, so that
// the races are close on any machine.
func (r rivals) raceFreely() {
	const orders = 200
	r.Logf("racing for %d orders", orders)
	var lead time.Duration // of Java
	for i := range orders {
		p := payoutOf(fmt.Sprint("race-", i))
		summary := make(chan string, 1)
		time.AfterFunc(lead, func() { summary <- r.post(p.Order) })
		time.Sleep(-lead)
		r.java.send(p)
		got := <-summary
		r.count("free race: Python first got " + got)
		if got == "201" {
			lead += time.Millisecond
		} else {
			lead -= time.Millisecond
		}
		if (i+1)%25 == 0 { // Otherwise, all threads of the worker could be waiting for a retry.
			r.java.awaitResults()
		}
	}
	for _, m := range r.java.logged(resultLine)[r.java.sent-orders:] {
		order := strings.TrimPrefix(m[1], "payout-")
		winner, key, java, python := "Java", m[1], "paid "+transferOf(order, 0).ID, alreadyDone
		if m[2] == orderPaid {
			winner, key, java, python = "Python", "click-"+order, orderPaid, "201"
		}
		if r.wantPayer(order, key) {
			r.count("free race: one charge, by " + winner)
		}
		r.want("Java for "+order, m[2], java)
		r.want("Python's retry for "+order, r.post(order), python)
	}
	r.needCloseRaces()
}

// needCloseRaces makes the test inconclusive unless each side has won a free race, and one race has overlapped. Only the
// timing decides that, because the forced races have shown that onced allows each of these results.
func (r rivals) needCloseRaces() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, event := range []string{"one charge, by Java", "one charge, by Python", "Python first got " + orderBusy} {
		if r.counts["free race: "+event] == 0 {
			testenv.Inconclusive(r.T, "no free race had this result: %s", event)
		}
	}
}
