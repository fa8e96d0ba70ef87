//go:build e2e && long && linux

package frameworks

import (
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/lab/testenv"
)

const (
	payoutWave = 100                         // new payouts for each fault
	orderPaid  = "the order is already paid" // a worker's result after guard_already_done
)

// TestPayouts runs examples/spring with the jar of a release.
func TestPayouts(t *testing.T) {
	testenv.Programs(t, "javac", "mvn")
	jar := buildPayoutJob(t)
	t.Run("faults", func(t *testing.T) { payDuringFaults(newPayday(t, jar)) })
	t.Run("beside Python", func(t *testing.T) { payBesidePython(newPayday(t, jar)) })
}

// batch is a list of payouts, all of which each of its workers makes.
type batch struct {
	*payday
	payouts []payout           // so far
	workers map[string]*worker // by name
	backup  string
}

// pinnedWorker has ONCED_CLUSTER_ID, so it is restarted after a restore. The others keep running.
const pinnedWorker = "a"

// payDuringFaults causes a fault in the middle of each wave, while the bank holds the response to a transfer.
func payDuringFaults(d *payday) {
	b := &batch{payday: d, workers: map[string]*worker{}}
	for _, name := range []string{pinnedWorker, "b", "c"} {
		b.start(name)
	}
	type fault struct {
		name   string
		unpaid bool // The transfer that is held has no effect.
		cause  func(order string)
	}
	before := fault{"killing a worker before the effect", true, b.killSender}
	after := fault{"killing a worker after the effect", false, b.killSender}
	leader := fault{"killing the leader", false, func(string) { b.killLeader() }}
	both := fault{"killing the leader and a worker", false, func(order string) { b.killSender(order); b.killLeader() }}
	backup := fault{"making a backup", false, func(string) { b.backup = b.backUp(b.T) }}
	restore := fault{"restoring the backup", false, func(string) { b.restoreBackup() }}
	faults := []fault{leader, before, after, backup, leader, after, restore, before, leader, both}
	for _, f := range faults {
		b.Logf("%d of %d payouts; %s", len(b.payouts), len(faults)*payoutWave, f.name)
		order := strconv.Itoa(len(b.payouts) + payoutWave/2)
		b.bank.update(order, func(l *ledger) { l.loseNext = f.unpaid })
		h := b.bank.hold(b.T, charging, order)
		b.sendWave()
		awaitEvent(b.T, h.reached, "the transfer of order "+order)
		f.cause(order)
		h.release()
		for _, w := range b.workers {
			w.awaitResults()
		}
	}
	for _, w := range b.workers {
		w.finish(0)
		b.checkResults(w)
	}
	b.checkLedger()
}

// start starts a worker at the first payout, as a job does that has no memory of its own.
func (b *batch) start(name string) {
	var clusterID string
	if name == pinnedWorker {
		clusterID = clusterIDOf(b.T, b.cluster.Nodes[0])
	}
	b.workers[name] = b.startWorker(name, clusterID)
	b.workers[name].send(b.payouts...)
}

func (b *batch) replace(name string) {
	b.workers[name].kill()
	b.checkResults(b.workers[name])
	b.start(name)
}

func (b *batch) sendWave() {
	for i := range payoutWave {
		p := payoutOf(strconv.Itoa(len(b.payouts)))
		if i == payoutWave/4 {
			p.Card = "interrupted"
		}
		b.payouts = append(b.payouts, p)
		for _, w := range b.workers {
			w.send(p)
		}
	}
}

func (b *batch) killSender(order string) {
	name, _ := b.senders.Load(order)
	b.replace(name.(string))
	if len(b.bank.read(order).charges) == 0 {
		b.count("killed: a worker before the effect")
	} else {
		b.count("killed: a worker after the effect")
	}
}

// restoreBackup also makes all workers repeat the payouts that the cluster has forgotten.
func (b *batch) restoreBackup() {
	b.restore(b.T, b.backup)
	records := b.records(b.T, onced.ListRequest{})
	for _, p := range b.payouts[:len(b.payouts)-payoutWave] {
		if !slices.ContainsFunc(records, func(r onced.Record) bool { return string(r.Key) == p.Key }) {
			b.count("restored: finished payouts without a record")
		}
	}
	for name, w := range b.workers {
		if name == pinnedWorker {
			b.replace(name)
		} else {
			w.send(b.payouts...)
			b.count("restored: workers that kept running")
		}
	}
}

// checkResults compares everything that a worker has reported with the ledger.
func (b *batch) checkResults(w *worker) {
	for _, m := range w.logged(resultLine) {
		order := strings.TrimPrefix(m[1], "payout-")
		switch charges := b.bank.read(order).charges; {
		case len(charges) > 0 && m[2] == "paid "+transferOf(order, 0).ID:
			b.count("total: results that match the ledger")
		case len(charges) > 0 && m[2] == orderPaid: // A late transfer can arrive between the two lookups.
			b.count("total: results that match the ledger, but name no transfer")
		default:
			b.Errorf("a worker has reported %q, but the charges are %q", m[0], charges)
		}
	}
	for _, m := range w.logged(retryLine) {
		b.count("retried: " + m[2])
	}
}

func (b *batch) checkLedger() {
	for _, p := range b.payouts {
		if b.wantPayer(p.Order, p.Key) {
			b.count("total: payouts that were paid exactly once")
		}
	}
	for _, r := range b.records(b.T, onced.ListRequest{}) {
		if r.State != onced.StateCompleted {
			b.Errorf("the record of %s is %s", r.Key, r.State)
		}
	}
	b.wantCounts(map[string]int{
		"killed: a worker before the effect":          2,
		"killed: a worker after the effect":           3,
		"killed: the leader":                          4,
		"restored: finished payouts without a record": 2 * payoutWave,
		"bank: lookups of a key that found 1":         2 * payoutWave,
		"retried: a failure of the provider":          1,
		"retried: request_in_progress":                1,
	})
}

// wantPayer reports whether an order has exactly one charge, with the given key. If not, the test fails.
func (d *payday) wantPayer(order, key string) bool {
	d.Helper()
	if charges := d.bank.read(order).charges; !slices.Equal(charges, []string{key}) {
		d.Errorf("order %s has the charges %q, want one of %s", order, charges, key)
		return false
	}
	return true
}

// wantCounts checks that each event has happened often enough. The test forces these events, so a missing one is a failure.
func (d *payday) wantCounts(least map[string]int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for event, want := range least {
		if got := d.counts[event]; got < want {
			d.Errorf("%q has happened %d times, want at least %d", event, got, want)
		}
	}
}
