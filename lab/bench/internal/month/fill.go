package month

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster/bootstrap"
	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/bench/report"
	"github.com/onced/onced/store"
)

const (
	day           = 24 * time.Hour
	month         = 30 * day
	responseBytes = 300
	tenant        = "default" // of a call that names none
	// keysPerWrite is the number of keys in one transaction of the table.
	keysPerWrite = 200
	// operationTime is the time between a reserve and its complete.
	operationTime = 30 * time.Millisecond
)

// filled has the keys of every history. Its seed is fixed, so that a later run can replay them.
var filled harness.Data

var filledBody = harness.ChargeResponse(responseBytes)

// history describes keys that have arrived evenly during the last 30 days.
type history struct {
	keys int
	// retention is how long a key keeps its response. It has a tombstone for the rest of the month.
	retention time.Duration
}

// content is what a new table is filled with.
type content interface {
	fmt.Stringer
	cacheBytes() int64
	write(ctx context.Context, w *writer, progress io.Writer) error
}

// fill creates the data directory of a node. It gives a node's commands to the state machine and the table, without HTTP and Raft.
func fill(ctx context.Context, n *harness.Node, c content, progress io.Writer) error {
	dir, err := store.Open(n.Data, store.Options{
		Fatal: func(error) {}, // each write also returns its error
		Work:  store.WorkRestore, StallLimit: time.Minute, CacheBytes: c.cacheBytes(),
	})
	if err != nil {
		return err
	}
	cluster := newCluster(n)
	err = c.write(ctx, &writer{table: dir.Table(), clusterID: cluster.ClusterID}, progress)
	if err == nil {
		_, err = dir.CreateCluster(cluster)
	}
	if err == nil {
		err = dir.Finish()
	}
	return errors.Join(err, dir.Close())
}

func newCluster(n *harness.Node) store.NewCluster {
	return store.NewCluster{
		ClusterID: bootstrap.NewClusterID(),
		NodeID:    n.Name,
		ServerID:  peer.NewServerID(n.Name),
		Address:   n.Peer,
	}
}

func (h history) String() string { return report.Number(float64(h.keys)) + " keys" }

// cacheBytes returns the cache_size that docs/performance.md advises.
func (h history) cacheBytes() int64 { return (512<<20 + 12*int64(h.keys)) * 45 / 100 }

func (h history) write(ctx context.Context, w *writer, progress io.Writer) error {
	first, gap := time.Now().Add(-month), month/time.Duration(h.keys)
	w.initCluster(first)
	meter := newMeter(progress, h.keys, "keys")
	for i := 0; i < h.keys && w.err == nil && ctx.Err() == nil; i++ {
		at := first.Add(gap * time.Duration(i))
		if i%keysPerWrite == 0 {
			w.expire(at)
			meter.show(i)
		}
		request := filledRequest(i, h.retention)
		request.Tombstone = month - h.retention
		w.pair(at, min(operationTime, gap), request, i)
	}
	w.commit()
	return errors.Join(w.err, ctx.Err())
}

// filledRequest returns the reserve of key i of filled.
func filledRequest(i int, retention time.Duration) onced.ReserveRequest {
	return onced.ReserveRequest{
		ID:          onced.ID{Tenant: tenant, Key: onced.Key(filled.Key(i))},
		Fingerprint: string(filled.Append(nil, harness.Fingerprint, i)),
		Owner:       string(filled.Append(nil, harness.Owner, i)),
		Retention:   retention,
	}
}

// meter prints the progress of a fill.
type meter struct {
	out         io.Writer
	total       int
	unit        string
	start, next time.Time
}

func newMeter(out io.Writer, total int, unit string) *meter {
	now := time.Now()
	return &meter{out: out, total: total, unit: unit, start: now, next: now.Add(progressInterval)}
}

// show prints a line at most once per progressInterval.
func (m *meter) show(done int) {
	if time.Now().Before(m.next) {
		return
	}
	m.next = time.Now().Add(progressInterval)
	left := time.Since(m.start) / time.Duration(done+1) * time.Duration(m.total-done)
	fmt.Fprintf(m.out, "  filled %s of %s %s, about %s left\n",
		report.Number(float64(done)), report.Number(float64(m.total)), m.unit, left.Round(time.Second))
}

// writer applies commands to a table. After an error, it does nothing.
type writer struct {
	table     *store.Table
	clusterID string
	tx        *store.Tx // nil between two transactions
	index     uint64
	err       error
}

// apply applies an entry with one command, and returns the row of its result.
func (w *writer) apply(at time.Time, c *command.Command) *fsm.Row {
	if w.err != nil {
		return nil
	}
	if w.tx == nil {
		w.tx = w.table.Begin()
	}
	w.index++
	entry := &command.Entry{Version: fsm.Version, StampMs: at.UnixMilli(), Commands: []*command.Command{c}}
	results, err := fsm.Apply(w.tx, w.index, entry)
	if w.err = err; err != nil {
		return nil
	}
	if outcome := results[0].Outcome; outcome != fsm.OutcomeReserved && outcome != fsm.OutcomeDone {
		w.err = fmt.Errorf("entry %d has the outcome %v", w.index, outcome)
	}
	return results[0].Row
}

func (w *writer) initCluster(at time.Time) {
	w.apply(at, &command.Command{Kind: &command.Command_InitCluster{InitCluster: &command.InitCluster{ClusterId: w.clusterID}}})
}

// pair applies a reserve, and after the given time a complete with the response of key i.
func (w *writer) pair(at time.Time, took time.Duration, r onced.ReserveRequest, i int) {
	reserved := w.apply(at, fsm.ReserveCommand(r.WithDefaults()))
	if w.err != nil {
		return
	}
	complete := onced.CompleteRequest{ID: r.ID, Token: onced.Token(reserved.Token), Response: filled.Response(filledBody, i)}
	w.apply(at.Add(took), fsm.CompleteCommand(complete))
}

// expire begins a transaction that removes what is due, as the sweeper does.
func (w *writer) expire(at time.Time) {
	w.commit() // An expire must be the first command of its transaction.
	w.apply(at, &command.Command{Kind: &command.Command_Expire{Expire: &command.Expire{Limit: 4 * keysPerWrite}}})
}

func (w *writer) commit() {
	if w.err == nil && w.tx != nil {
		w.err = w.tx.Commit(w.index, 1)
	}
	w.tx = nil
}
