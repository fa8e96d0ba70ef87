package store

import (
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
)

// This file keeps the index of labels. It has only their values, so that a search needs no name. Readers compare the row,
// so a short digest is enough.
//
// The rows of guards follow the entries for their value. Lists and exports then need not read them, and Pebble finds the place
// of both keys with one search.

const (
	labelPrefixBytes = 1 + fsm.LabelPrefixBytes
	guardMark        = 0xff // no tenant begins with it
)

// appendLabelPrefix appends what precedes the IDs of the rows with a value.
func appendLabelPrefix(b []byte, value string) []byte {
	prefix := fsm.LabelPrefix(value)
	return append(append(b, spaceLabel), prefix[:]...)
}

// rowKey returns the key of the row of a record or a guard.
func rowKey(b []byte, id onced.ID) []byte {
	if id.Scope != fsm.GuardScope || len(id.Key) < fsm.LabelPrefixBytes {
		return idKey(b, spaceRow, id)
	}
	b = append(append(append(b, spaceLabel), id.Key[:fsm.LabelPrefixBytes]...), guardMark)
	return append(append(append(b, id.Tenant...), 0), id.Key[fsm.LabelPrefixBytes:]...)
}

func isGuardKey(key []byte) bool {
	return key[0] == spaceLabel && len(key) > labelPrefixBytes && key[labelPrefixBytes] == guardMark
}

// putGuard writes the row of a guard, which is never open or due.
func (w *batchWriter) putGuard(r *txRow) {
	switch {
	case r.row != nil:
		w.val = r.row.Append(w.val[:0])
		w.set(rowKey(w.key[:0], r.id), w.val)
	case r.old != nil:
		w.delete(rowKey(w.key[:0], r.id))
	}
}

// putLabels updates the index for a row. The deletions come first, so a value that stays is written again.
func (w *batchWriter) putLabels(id onced.ID, was, is *onced.Subject) {
	if was != is {
		// Each entry is set only once, so that Pebble can drop its deletion together with it.
		w.addLabels(pebble.InternalKeyKindSingleDelete, id, was)
		w.addLabels(pebble.InternalKeyKindSet, id, is)
	}
}

// addLabels adds one write for each entry of a subject, which can be nil.
func (w *batchWriter) addLabels(kind pebble.InternalKeyKind, id onced.ID, s *onced.Subject) {
	if s == nil {
		return
	}
	prefixes := make([][fsm.LabelPrefixBytes]byte, 0, onced.MaxLabels)
	for _, name := range s.LabelNames() {
		if prefix := fsm.LabelPrefix(s.Labels[name]); !slices.Contains(prefixes, prefix) {
			prefixes = append(prefixes, prefix)
			w.add(kind, appendID(append(append(w.key[:0], spaceLabel), prefix[:]...), id), nil)
		}
	}
}
