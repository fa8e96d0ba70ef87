package store

import (
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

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
		total := 0
		err := d.each(&pebble.IterOptions{LowerBound: []byte{spaceCounts}, UpperBound: spaceEnd(spaceCounts)}, func(_, value []byte) error {
			counts, err := decodeCounts(value)
			total += int(counts.Keys)
			return err
		})
		if err != nil {
			return err
		}
		p.Begin("verify", "records")
		return d.each(nil, func(key, value []byte) error {
			if err := decodeAny(key, value); err != nil {
				return fmt.Errorf("%w: %.200q: %w", ErrDamaged, key, err)
			}
			if key[0] != spaceRow && key[0] != spaceValue {
				return nil
			}
			records++
			return p.Advance(records, total)
		})
	})
	if err != nil {
		return 0, fmt.Errorf("verifying the table: %w", err)
	}
	return records, nil
}

// each calls use with each key in a range.
func (d *db) each(bounds *pebble.IterOptions, use func(key, value []byte) error) error {
	iter, err := d.NewIter(bounds)
	if err != nil {
		return err
	}
	for ok := iter.First(); ok && err == nil; ok = iter.Next() {
		var value []byte
		if value, err = iter.ValueAndErr(); err == nil {
			err = use(iter.Key(), value)
		}
	}
	return errors.Join(err, iter.Close())
}

// decodeAny returns an error unless this release can decode a key of the table and its value.
func decodeAny(key, value []byte) (err error) {
	if len(key) == 0 {
		return errors.New("the key is empty")
	}
	switch key[0] {
	case spaceRow:
		var row *fsm.Row
		if row, err = fsm.DecodeRow(value); err == nil && row.Phase == fsm.PhaseCompleted {
			_, err = fsm.DecodeResponse(row.Response)
		}
	case spaceValue:
		_, err = fsm.DecodeValue(value)
	case spaceSession:
		_, err = fsm.DecodeSession(value)
	case spaceDecision, spaceDecisionByID:
		_, err = fsm.DecodeDecision(value)
	case spaceCancel:
		_, err = decodeUntil(value)
	case spaceDue:
		_, err = decodeDue(key)
	case spaceOpen:
		_, _, err = decodeID(key[1:])
	case spaceMarker:
		_, err = decodeValueID(key[1:])
	case spaceMeta, spaceRoutes, spaceCounts: // They were decoded before.
	default:
		err = errors.New("this release does not know such keys")
	}
	return err
}
