package cluster

import (
	"fmt"
	"log/slog"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/store"
)

// Reading a record allocates memory, so the allocations show whether a start reads each one.
func TestNewApplierReadsNoOpenKeys(t *testing.T) {
	const keys = 5000
	dir, err := store.Open(t.TempDir(), store.Options{Fatal: func(error) {}, Work: store.WorkRecover})
	noError(t, err)
	defer dir.Close()
	var logs []*raft.Log
	for i := range uint64(keys) {
		logs = append(logs, &raft.Log{Index: i + 1, Term: 1, Data: reserveData(fmt.Sprint(i))})
	}
	log := slog.New(slog.DiscardHandler)
	noError(t, newOfflineApplier(dir, log).applyAll(logs, make([]any, keys)))

	if got := testing.AllocsPerRun(10, func() { newOfflineApplier(dir, log) }); got >= keys {
		t.Errorf("a start with %d open keys allocates %v times", keys, got)
	}
}
