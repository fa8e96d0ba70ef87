package store

import (
	"errors"
	"fmt"

	"github.com/cespare/xxhash/v2"

	"github.com/onced/onced/fsm"
)

// Progress receives reports while a restore or a migration reads all records.
type Progress interface {
	// Begin starts a step, which counts the given unit.
	Begin(step, unit string)
	// Advance reports how many units are done. An error ends the work.
	Advance(done, total int) error
}

// noProgress is the Progress of callers that set none.
type noProgress struct{}

func (noProgress) Begin(string, string)   {}
func (noProgress) Advance(int, int) error { return nil }

// verify decodes everything in the table, and returns the number of its records and values. A node decodes a record only
// when a request needs it, and stops if it cannot.
func (t *Table) verify(p Progress) (records int, err error) {
	err = t.use(func(d *db) error {
		total, err := d.countKeys()
		if err != nil {
			return err
		}
		p.Begin("verify", "records")
		var links linkSum
		err = each(d, nil, func(key, value []byte) error {
			if err := d.decodeAny(key, value); err != nil {
				return fmt.Errorf("%w: %.200q: %w", ErrDamaged, key, err)
			}
			if links.add(key, value); !isStoredItem(key, value) {
				return nil
			}
			records++
			return p.Advance(records, total)
		})
		if err == nil && links != 0 {
			err = fmt.Errorf("%w: its pointers do not match its records", ErrDamaged)
		}
		return err
	})
	if err != nil {
		return 0, fmt.Errorf("verifying the table: %w", err)
	}
	return records, nil
}

// decodeAny returns an error unless this release can decode a key of the table and its value.
func (d *db) decodeAny(key, value []byte) (err error) {
	if len(key) == 0 {
		return errors.New("the key is empty")
	}
	switch key[0] {
	case spaceRow, spaceValue:
		if isPointer(value) {
			_, err = decodePointer(value)
		} else {
			err = decodeStored(d, fsm.DueItem{Value: key[0] == spaceValue}, value)
		}
	case spaceResponse: // It is verified with its row.
	case spaceSession:
		_, err = fsm.DecodeSession(value)
	case spaceDecision, spaceDecisionByID:
		_, err = fsm.DecodeDecision(value)
	case spaceCancel:
		_, err = decodeUntil(value)
	case spaceDue:
		var item fsm.DueItem
		if item, err = decodeDue(key); err == nil && len(value) > 0 {
			err = decodeStored(d, item, value)
		}
	case spaceOpen:
		_, _, err = decodeID(key[1:])
	case spaceLabel:
		if isGuardKey(key) {
			_, err = fsm.DecodeRow(value)
		} else {
			_, _, err = decodeID(key[min(len(key), labelPrefixBytes):])
		}
	case spaceMarker:
		_, err = decodeValueID(key[1:])
	case spaceMeta, spaceRoutes, spaceAPITokens, spaceAtRest, spaceCounts: // They were decoded before.
	default:
		err = errors.New("this release does not know such keys")
	}
	return err
}

// isStoredItem reports whether a key of the table has a row or a value.
func isStoredItem(key, value []byte) bool {
	return isItemKey(key) && !isPointer(value) || key[0] == spaceDue && len(value) > 0
}

// decodeStored returns an error unless b is a complete row or value.
func decodeStored(from source, item fsm.DueItem, b []byte) error {
	if item.Value {
		_, err := fsm.DecodeValue(b)
		return err
	}
	row, err := fsm.DecodeRow(b)
	if err == nil && row.Detached {
		err = attachResponse(from, item.ID, row)
	}
	if err == nil && row.Phase == fsm.PhaseCompleted {
		_, err = fsm.DecodeResponse(row.Response)
	}
	return err
}

// linkSum is 0 after it has seen all pointers and all that they point to. Following each one would read the table in
// random order.
type linkSum uint64

func (s *linkSum) add(key, value []byte) {
	switch space := key[0]; {
	case space == spaceDue && len(value) > 0:
		*s -= linkSum(xxhash.Sum64(key))
	case (space == spaceRow || space == spaceValue) && isPointer(value):
		item := fsm.DueItem{Value: space == spaceValue}
		item.ID, _ = decodeValueID(key[1:]) // After an error, the sum does not match.
		item.At, _ = decodePointer(value)
		*s += linkSum(xxhash.Sum64(dueKey(nil, item)))
	}
}
