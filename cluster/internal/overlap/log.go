// Package overlap lets a leader sync its log while its followers sync theirs, so that a write waits for one sync instead
// of two.
//
// Raft must get all three parts of one [Log]: the Log itself, its Transport, and its Stable store. Together, they keep the
// invariant that a leader never commits an entry before its own sync. docs/internals/raft.md has the argument.
package overlap

import (
	"runtime"
	"slices"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// Store is a log that tells when entries are written but not durable yet.
type Store interface {
	raft.LogStore
	// Append is like StoreLogs, but calls written when the entries can be read. All other changes to the log must wait
	// until the entries are durable.
	Append(entries []*raft.Log, written func()) error
}

// Log is Raft's log. On a leader with other voters, it stores commands without waiting for their sync.
type Log struct {
	Store
	id   raft.ServerID
	raft func() *raft.Raft
	last atomic.Pointer[write] // the newest one that has returned early, or the one that has failed
}

// write is a call of Store.Append in the background.
type write struct {
	first uint64        // the index of its first entry
	done  chan struct{} // closed when err is set
	err   error
}

// NewLog returns the log for the server with the given ID. The function r returns its Raft, or nil while that is starting.
func NewLog(store Store, id raft.ServerID, r func() *raft.Raft) *Log {
	l, none := &Log{Store: store, id: id, raft: r}, &write{done: make(chan struct{})}
	close(none.done)
	l.last.Store(none)
	return l
}

// StoreLog implements raft.LogStore.
func (l *Log) StoreLog(entry *raft.Log) error { return l.StoreLogs([]*raft.Log{entry}) }

// StoreLogs implements raft.LogStore. Only Raft's main loop may call it.
func (l *Log) StoreLogs(entries []*raft.Log) error {
	if err := l.awaitAll(); err != nil {
		return err
	}
	if !l.mayReturnEarly(entries) {
		return l.Append(entries, func() {})
	}
	w, written := &write{first: entries[0].Index, done: make(chan struct{})}, make(chan struct{})
	l.last.Store(w)
	go func() {
		defer close(w.done)
		w.err = l.Append(entries, func() {
			close(written)
			runtime.Gosched() // lets Raft send the entries before the sync blocks this thread
		})
	}()
	select {
	case <-written:
		return nil
	case <-w.done:
		return w.err
	}
}

// mayReturnEarly reports whether the entries can be committed only with the acknowledgment of a follower. Raft's main loop
// changes the state and the configuration, so both are exact here.
func (l *Log) mayReturnEarly(entries []*raft.Log) bool {
	r := l.raft()
	if r == nil || r.State() != raft.Leader || len(entries) == 0 {
		return false
	}
	isOtherVoter := func(s raft.Server) bool { return s.Suffrage == raft.Voter && s.ID != l.id }
	isNoCommand := func(entry *raft.Log) bool { return entry.Type != raft.LogCommand }
	return slices.ContainsFunc(r.GetConfiguration().Configuration().Servers, isOtherVoter) && !slices.ContainsFunc(entries, isNoCommand)
}

// awaitAll waits until the whole log is durable.
func (l *Log) awaitAll() error {
	w := l.last.Load()
	<-w.done
	return w.err
}

// await waits until the log is durable up to index. After a failed sync, it returns the error for every index.
func (l *Log) await(index uint64) error {
	w := l.last.Load()
	if index >= w.first {
		<-w.done
	}
	select {
	case <-w.done:
		return w.err
	default:
		return nil
	}
}

// Stable returns a store for Raft's term and vote that writes only when the whole log is durable. In a later term, a
// deposed leader acknowledges the entries that it has without storing them again.
func (l *Log) Stable(inner raft.StableStore) raft.StableStore { return stable{inner, l} }

type stable struct {
	raft.StableStore
	log *Log
}

// Set implements raft.StableStore.
func (s stable) Set(key, value []byte) error {
	if err := s.log.awaitAll(); err != nil {
		return err
	}
	return s.StableStore.Set(key, value)
}

// SetUint64 implements raft.StableStore.
func (s stable) SetUint64(key []byte, value uint64) error {
	if err := s.log.awaitAll(); err != nil {
		return err
	}
	return s.StableStore.SetUint64(key, value)
}
