package overlap

import (
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/lab/testenv"
)

var errDisk = errors.New("input/output error")

// gatedStore is a log in memory. If it has a channel, each sync waits for its result.
type gatedStore struct {
	*raft.InmemStore
	syncs chan error
}

func (s *gatedStore) Append(entries []*raft.Log, written func()) error {
	if err := s.StoreLogs(entries); err != nil || s.syncs == nil {
		return err
	}
	written()
	return <-s.syncs
}

// leader is a real Raft that leads, and whose other members accept every vote and entry.
type leader struct {
	*raft.Raft
	log   *Log
	store *gatedStore
}

func withLeader(t *testing.T, others []raft.Server, f func(leader)) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		l := leader{store: &gatedStore{InmemStore: raft.NewInmemStore()}}
		started := make(chan struct{})
		l.log = NewLog(l.store, "self", func() *raft.Raft { <-started; return l.Raft })
		conf, snapshots := raft.DefaultConfig(), raft.NewInmemSnapshotStore()
		conf.LocalID, conf.LogOutput = "self", io.Discard
		transport := l.log.Transport(connect(t, accept))
		members := raft.Configuration{Servers: append([]raft.Server{{ID: "self", Address: "self"}}, others...)}
		err := raft.BootstrapCluster(conf, l.store, l.store, snapshots, transport, members)
		if err == nil {
			l.Raft, err = raft.NewRaft(conf, &raft.MockFSM{}, l.log, l.log.Stable(l.store), snapshots, transport)
		}
		if err != nil {
			t.Fatal(err)
		}
		close(started)
		<-l.LeaderCh()
		synctest.Wait()
		l.store.syncs = make(chan error)
		defer func() {
			close(l.store.syncs)
			_ = l.Shutdown().Error()
		}()
		f(l)
	})
}

func accept(request any) any {
	switch r := request.(type) {
	case *raft.RequestPreVoteRequest:
		return &raft.RequestPreVoteResponse{Term: r.Term, Granted: true}
	case *raft.RequestVoteRequest:
		return &raft.RequestVoteResponse{Term: r.Term, Granted: true}
	}
	return &raft.AppendEntriesResponse{Success: true}
}

// connect returns a transport whose messages to the address "other" get their response from respond.
func connect(t *testing.T, respond func(request any) any) *raft.InmemTransport {
	_, own := raft.NewInmemTransport("self")
	_, other := raft.NewInmemTransport("other")
	own.Connect("other", other)
	go func() {
		for {
			select {
			case rpc := <-other.Consumer():
				rpc.Respond(respond(rpc.Command), nil)
			case <-t.Context().Done():
				return
			}
		}
	}()
	return own
}

// inBackground starts f, waits until it has finished or is blocked, and returns a channel for its result.
func inBackground(f func() error) chan error {
	result := make(chan error, 1)
	go func() { result <- f() }()
	synctest.Wait()
	return result
}

var (
	voter   = []raft.Server{{ID: "other", Address: "other"}}
	learner = []raft.Server{{ID: "other", Address: "other", Suffrage: raft.Nonvoter}}
)

func command(l leader) raft.Future { return l.Apply([]byte("command"), 0) }

// TestWhichWritesReturnEarly also checks that no entry is committed before its sync.
func TestWhichWritesReturnEarly(t *testing.T) {
	for name, tc := range map[string]struct {
		others []raft.Server
		write  func(leader) raft.Future
		early  bool
	}{
		"a command with another voter": {voter, command, true},
		"a command with a learner":     {learner, command, false},
		"a command on a single node":   {nil, command, false},
		"a barrier":                    {voter, func(l leader) raft.Future { return l.Barrier(0) }, false},
		"the removal of a voter":       {voter, func(l leader) raft.Future { return l.RemoveServer("other", 0, 0) }, false},
	} {
		t.Run(name, func(t *testing.T) {
			withLeader(t, tc.others, func(l leader) {
				before := l.LastIndex()
				committed := inBackground(tc.write(l).Error)
				time.Sleep(time.Minute)
				if early := l.LastIndex() > before; early != tc.early || len(committed) > 0 || l.CommitIndex() > before {
					t.Fatalf("during the sync, the log has grown from %d to %d, and is committed up to %d", before, l.LastIndex(), l.CommitIndex())
				}
				l.store.syncs <- nil
				if err := <-committed; err != nil {
					t.Error(err)
				}
			})
		})
	}
}

func TestFollowerWaitsForItsSync(t *testing.T) {
	withLeader(t, voter, func(l leader) {
		if err := l.Shutdown().Error(); err != nil { // It is no leader now, and leaves the log to this test.
			t.Fatal(err)
		}
		stored := inBackground(func() error { return l.log.StoreLog(&raft.Log{Index: l.LastIndex() + 1, Type: raft.LogCommand}) })
		if len(stored) > 0 {
			t.Error("StoreLog has returned before the sync")
		}
	})
}

func TestFailedSyncEndsTheTerm(t *testing.T) {
	withLeader(t, voter, func(l leader) {
		before := l.CommitIndex()
		committed := inBackground(command(l).Error)
		l.store.syncs <- errDisk
		if err := <-committed; !errors.Is(err, raft.ErrLeadershipLost) || l.CommitIndex() != before {
			t.Errorf("got the error %v, and the commit index has changed from %d to %d", err, before, l.CommitIndex())
		}
	})
}

// syncing returns a log whose entries from index 10 on are not durable, and a function that ends their sync.
func syncing() (_ *Log, end func(error)) {
	l, w := NewLog(&gatedStore{InmemStore: raft.NewInmemStore()}, "self", func() *raft.Raft { return nil }), &write{first: 10, done: make(chan struct{})}
	l.last.Store(w)
	return l, func(err error) {
		w.err = err
		close(w.done)
	}
}

func TestWritesWaitForTheSync(t *testing.T) {
	for name, write := range map[string]func(*Log) error{
		"an entry": func(l *Log) error { return l.StoreLog(&raft.Log{Index: 11}) },
		"the term": func(l *Log) error { return l.Stable(raft.NewInmemStore()).SetUint64([]byte("CurrentTerm"), 2) },
		"the vote": func(l *Log) error { return l.Stable(raft.NewInmemStore()).Set([]byte("LastVoteCand"), nil) },
	} {
		for _, want := range []error{nil, errDisk} {
			testenv.InVirtualTime(t, func(t *testing.T) {
				l, end := syncing()
				result := inBackground(func() error { return write(l) })
				early := len(result) > 0
				end(want)
				if err := <-result; early || !errors.Is(err, want) {
					t.Errorf("writing %s: returned before the sync: %v, with the error %v; want %v", name, early, err, want)
				}
			})
		}
	}
}

// exchanges are the ways to send a message. Each reports whether Raft sees a success. An error counts as a failure.
var exchanges = map[string]func(raft.Transport, *raft.AppendEntriesRequest) (success bool){
	"alone": func(t raft.Transport, request *raft.AppendEntriesRequest) bool {
		var response raft.AppendEntriesResponse
		return t.AppendEntries("other", "other", request, &response) == nil && response.Success
	},
	"in a pipeline": func(t raft.Transport, request *raft.AppendEntriesRequest) bool {
		p, _ := t.AppendEntriesPipeline("other", "other")
		defer p.Close()
		_, _ = p.AppendEntries(request, new(raft.AppendEntriesResponse))
		return (<-p.Consumer()).Response().Success
	},
}

func TestWhichResponsesAreHeld(t *testing.T) {
	for _, tc := range []struct {
		name     string
		entries  []*raft.Log
		response raft.AppendEntriesResponse
		held     bool
	}{
		{"a success that includes an unsynced entry", []*raft.Log{{Index: 9}, {Index: 10}}, raft.AppendEntriesResponse{Success: true}, true},
		{"a success with durable entries", []*raft.Log{{Index: 8}, {Index: 9}}, raft.AppendEntriesResponse{Success: true}, false},
		{"a heartbeat", nil, raft.AppendEntriesResponse{Success: true}, false},
		{"a refusal in a later term", []*raft.Log{{Index: 10}}, raft.AppendEntriesResponse{Term: 9}, false},
	} {
		for way, exchange := range exchanges {
			for _, syncErr := range []error{nil, errDisk} {
				testenv.InVirtualTime(t, func(t *testing.T) {
					l, end := syncing()
					transport, successes := l.Transport(connect(t, func(any) any { return &tc.response })), make(chan bool, 1)
					send := func() { successes <- exchange(transport, &raft.AppendEntriesRequest{Entries: tc.entries}) }
					go send()
					synctest.Wait()
					if held := len(successes) == 0; held != tc.held {
						t.Errorf("%s %s: held is %v", tc.name, way, held)
					}
					end(syncErr)
					if !tc.held { // The next response arrives after the sync.
						<-successes
						go send()
					}
					if success := <-successes; success != (tc.response.Success && syncErr == nil) {
						t.Errorf("%s %s: success is %v after the sync has returned %v", tc.name, way, success, syncErr)
					}
				})
			}
		}
	}
}
