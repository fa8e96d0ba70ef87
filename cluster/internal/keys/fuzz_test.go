package keys_test

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"runtime/debug"
	"sync"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster/internal/propose"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/lab/seeds"
	"github.com/onced/onced/store"
)

// FuzzCalls sends a sequence of calls through the HTTP API to a real table. A call can be refused, but it must never create
// a log entry that stops a node.
func FuzzCalls(f *testing.F) {
	for seed := range 4 {
		f.Add(randomChoices(seed))
	}
	f.Fuzz(func(t *testing.T, choices []byte) { newCaller(t, choices).run() })
}

func TestRandomCalls(t *testing.T) {
	for seed := range seeds.All(t, 40) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { newCaller(t, randomChoices(seed)).run() })
	}
}

func randomChoices(seed int) []byte {
	random := rand.New(rand.NewPCG(uint64(seed), 0))
	choices := make([]byte, 4000)
	for i := range choices {
		choices[i] = byte(random.Uint32())
	}
	return choices
}

// directNode is a keys.Node that applies each command immediately, without Raft.
type directNode struct {
	table *store.Table
	model *fsmtest.Table // receives the same entries
	now   int64
	level uint32

	mu      sync.Mutex
	failure error // the first reason for a real node to stop
}

func newDirectNode(t *testing.T, level uint32) *directNode {
	dir, err := store.Open(t.TempDir(), store.Options{CacheBytes: 1 << 20, Fatal: func(err error) { t.Error(err) }})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = dir.Close() })
	return &directNode{table: dir.Table(), model: fsmtest.NewTable(), now: 1_800_000_000_000, level: level}
}

func (n *directNode) Submit(_ context.Context, c *command.Command, _ propose.OwnerSource) (fsm.Result, bool, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	data, err := proto.Marshal(&command.Entry{Version: n.level, StampMs: n.now, Commands: []*command.Command{c}})
	var result fsm.Result
	if err == nil {
		result, err = n.apply(data)
	}
	if err != nil {
		n.Fail(fmt.Errorf("%v: %w", c, err))
	}
	return result, false, err
}

func (n *directNode) apply(data []byte) (_ fsm.Result, err error) {
	defer func() { // The HTTP API would hide a panic.
		if cause := recover(); cause != nil {
			err = fmt.Errorf("%v\n%s", cause, debug.Stack())
		}
	}()
	index, tx := n.table.Applied()+1, n.table.Begin()
	var results []fsm.Result
	// The first transaction is abandoned. It must leave no trace, because a node repeats the entries of a failed write.
	for _, target := range []fsm.Tx{n.table.Begin(), n.model, tx} {
		entry, err := fsm.DecodeEntry(data)
		if err != nil {
			return fsm.Result{}, err
		}
		if results, err = fsm.Apply(target, index, entry); err != nil {
			return fsm.Result{}, err
		}
	}
	if tx.Meta().History != n.model.Meta().History {
		return fsm.Result{}, fsm.ErrDiverged
	}
	if err := tx.Commit(index, 1); err != nil {
		return fsm.Result{}, err
	}
	for _, id := range tx.Touched() { // The cache of rows would hide one that cannot be read after a restart.
		if row, _ := n.model.Row(id); row != nil {
			if _, err := fsm.DecodeRow(row.Append(nil)); err != nil {
				return fsm.Result{}, err
			}
		}
	}
	return fsm.DecodeResult(fsm.EncodeResult(results[0]))
}

// openGap does to the table what a recovery does.
func (n *directNode) openGap() {
	tx := n.table.Begin()
	tx.PutMeta(tx.Meta().WithGap(routelist.GapRecover))
	n.model.PutMeta(n.model.Meta().WithGap(routelist.GapRecover))
	n.Fail(tx.Commit(n.table.Applied()+1, 1))
}

// AwaitMinLevel does not wait, so that calls at a lower level can write the rows of old data.
func (n *directNode) AwaitMinLevel(context.Context) error {
	return nil
}

func (n *directNode) WaitForLeaderIndex(context.Context) (onced.Instant, error) {
	return onced.Instant(n.now), nil
}

func (*directNode) WithRequestTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithCancel(ctx)
}

func (n *directNode) Fail(err error)                             { n.failure = cmp.Or(n.failure, err) }
func (*directNode) Ready() error                                 { return nil }
func (*directNode) CheckIntake() error                           { return nil }
func (*directNode) IsReturning(context.Context) bool             { return false }
func (*directNode) CallReplays(context.Context, []byte) [][]byte { return nil }
func (*directNode) Role() string                                 { return "leader" }
func (*directNode) Status(context.Context) admin.ClusterStatus   { return admin.ClusterStatus{} }
