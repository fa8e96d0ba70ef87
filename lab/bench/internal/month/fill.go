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

// history describes keys that have arrived evenly during the last 30 days.
type history struct {
	keys int
	// retention is how long a key keeps its response. It has a tombstone for the rest of the month.
	retention time.Duration
}

// fill creates the data directory of a node whose cluster has received the keys. It gives a node's commands to the state
// machine and the table, without HTTP and Raft.
func (h history) fill(ctx context.Context, n *harness.Node, progress io.Writer) error {
	dir, err := store.Open(n.Data, store.Options{
		Fatal: func(error) {}, // each write also returns its error
		Work:  store.WorkRestore, StallLimit: time.Minute, CacheBytes: cacheBytes(h.keys),
	})
	if err != nil {
		return err
	}
	cluster := store.NewCluster{
		ClusterID: bootstrap.NewClusterID(),
		NodeID:    n.Name,
		ServerID:  peer.NewServerID(n.Name),
		Address:   n.Peer,
	}
	err = h.write(ctx, &writer{table: dir.Table()}, cluster.ClusterID, progress)
	if err == nil {
		_, err = dir.CreateCluster(cluster)
	}
	if err == nil {
		err = dir.Finish()
	}
	return errors.Join(err, dir.Close())
}

func (h history) write(ctx context.Context, w *writer, clusterID string, progress io.Writer) error {
	start, body := time.Now(), harness.ChargeResponse(responseBytes)
	first, gap := start.Add(-month), month/time.Duration(h.keys)
	initCluster := &command.InitCluster{ClusterId: clusterID}
	w.apply(first, &command.Command{Kind: &command.Command_InitCluster{InitCluster: initCluster}})
	nextReport := start.Add(progressInterval)
	for i := 0; i < h.keys && w.err == nil && ctx.Err() == nil; i++ {
		at, id := first.Add(gap*time.Duration(i)), onced.ID{Tenant: tenant, Key: onced.Key(filled.Key(i))}
		if i%keysPerWrite == 0 {
			w.commit() // An expire must be the first command of its transaction.
			w.apply(at, &command.Command{Kind: &command.Command_Expire{Expire: &command.Expire{Limit: 4 * keysPerWrite}}})
		}
		reserved := w.apply(at, fsm.ReserveCommand(onced.ReserveRequest{
			ID: id, Fingerprint: string(filled.Append(nil, harness.Fingerprint, i)), Owner: string(filled.Append(nil, harness.Owner, i)),
			Retention: h.retention, Tombstone: month - h.retention,
		}.WithDefaults()))
		if w.err != nil {
			break
		}
		complete := onced.CompleteRequest{ID: id, Token: onced.Token(reserved.Token), Response: filled.Response(body, i)}
		w.apply(at.Add(min(operationTime, gap)), fsm.CompleteCommand(complete))
		if i%keysPerWrite == 0 && time.Now().After(nextReport) {
			nextReport = time.Now().Add(progressInterval)
			left := time.Since(start) / time.Duration(i+1) * time.Duration(h.keys-i)
			fmt.Fprintf(progress, "  filled %s of %s keys, about %s left\n", report.Number(float64(i)), report.Number(float64(h.keys)), left.Round(time.Second))
		}
	}
	w.commit()
	return errors.Join(w.err, ctx.Err())
}

// writer applies commands to a table. After an error, it does nothing.
type writer struct {
	table *store.Table
	tx    *store.Tx // nil between two transactions
	index uint64
	err   error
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

func (w *writer) commit() {
	if w.err == nil {
		w.err = w.tx.Commit(w.index, 1)
	}
	w.tx = nil
}
