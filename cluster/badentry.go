package cluster

import (
	"errors"
	"fmt"
	"runtime/debug"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/replicas"
	"github.com/onced/onced/internal/disk"
)

// errBadEntry marks a failure that can be the same on every node, because a log entry causes it.
var errBadEntry = errors.New("keep the data directory, and follow docs/backup.md#an-entry-cannot-be-applied")

// badEntry returns the error for an entry that has failed. An entry from a newer release and a verdict have their own advice.
func badEntry(index uint64, cause error) error {
	if Refused(cause) {
		return cause
	}
	if errors.Is(cause, fsm.ErrDiverged) {
		return fmt.Errorf("%w; keep the data directory, and follow %s", cause, replicas.Guide)
	}
	return fmt.Errorf("entry %d cannot be applied: %w; %w", index, cause, errBadEntry)
}

// applyOrLocate applies entries in one write. If that fails, it applies them one by one. Nodes group entries differently,
// but this way, all of them name the same entry, and their tables have everything before it.
func (a *applier) applyOrLocate(logs []*raft.Log, responses []any) error {
	err := a.apply(logs, responses)
	switch {
	case err == nil, a.dir.Err() != nil, disk.Is(err): // No entry is at fault if the machine has failed.
		return err
	case len(logs) == 1:
		return badEntry(logs[0].Index, err)
	case a.table.Applied() >= logs[0].Index: // The write has happened, so it cannot be repeated.
		return err
	}
	for i := range logs {
		if err := a.applyOrLocate(logs[i:i+1], responses[i:i+1]); err != nil {
			return err
		}
	}
	return nil
}

// catchPanic turns a panic into an error, and logs its stack. It must be deferred.
func (a *applier) catchPanic(err *error) {
	if cause := recover(); cause != nil {
		*err = fmt.Errorf("%v", cause)
		a.log.Error("the state machine has panicked", "error", *err, "stack", string(debug.Stack()))
	}
}
