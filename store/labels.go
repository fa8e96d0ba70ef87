package store

import (
	"crypto/sha256"
	"maps"

	"github.com/onced/onced"
)

// This file keeps the index of labels. It has only their values, so that a search needs no name. Readers compare the row,
// so a short digest is enough.

const labelPrefixBytes = 1 + 8

// appendLabelPrefix appends what precedes the IDs of the rows with a value.
func appendLabelPrefix(b []byte, value string) []byte {
	sum := sha256.Sum256([]byte(onced.LabelValue(value)))
	return append(append(b, spaceLabel), sum[:labelPrefixBytes-1]...)
}

// putLabels updates the index for a row. The deletions come first, so a value that stays is written again.
func (w *batchWriter) putLabels(id onced.ID, was, is map[string]string) {
	if maps.Equal(was, is) {
		return
	}
	for _, value := range was {
		w.delete(appendID(appendLabelPrefix(w.key[:0], value), id))
	}
	for _, value := range is {
		w.set(appendID(appendLabelPrefix(w.key[:0], value), id), nil)
	}
}
