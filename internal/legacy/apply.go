package legacy

import (
	"bytes"
	"fmt"

	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
)

// entryMark begins the data of each migrated log entry. It is the protobuf field 15, which command.Entry does not have, so
// a release without this package stops instead of applying the entry by its own rules.
var entryMark = []byte{15 << 3, 1}

// DecodeEntry decodes the data of any log entry, and reports whether the entry was migrated from level 1.
func DecodeEntry(data []byte) (e *command.Entry, migrated bool, err error) {
	data, migrated = bytes.CutPrefix(data, entryMark)
	e, err = fsm.DecodeEntry(data)
	return e, migrated, err
}

// Apply runs the commands of a migrated entry by the rules of level 1. No caller waits for their results. The caller must
// not commit tx after an error.
//
// The table's checksum stays 0, as the migration has left it on every node. It begins with the first entry of a later level.
func Apply(tx fsm.Tx, index uint64, e *command.Entry) error {
	meta := tx.Meta()
	meta.Clock = max(meta.Clock, e.StampMs)
	tx.PutMeta(meta)
	for i, c := range e.Commands {
		if c.NotAfterMs != 0 && meta.Clock > c.NotAfterMs {
			continue
		}
		if err := (executor{tx, meta.Clock}).run(c); err != nil {
			return fmt.Errorf("applying command %d of entry %d: %w", i, index, err)
		}
	}
	return nil
}
