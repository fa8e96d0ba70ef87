package store

import (
	"errors"
	"testing"

	"github.com/onced/onced/fsm"
)

func TestFeatureLevelOfTable(t *testing.T) {
	// Older releases read a table only if its first byte is 1.
	for level, first := range map[uint32]byte{0: 1, fsm.Version: fsm.Version} {
		want := tableState{applied: 7, meta: fsm.Meta{ClusterID: "c", RaisedLevel: level}}
		encoded := want.append(nil)
		if got, err := decodeState(encoded); err != nil || got != want || encoded[0] != first {
			t.Errorf("level %d: got %+v, %v from %x", level, got, err, encoded)
		}
	}
	if _, err := decodeState([]byte{fsm.Version + 1}); !errors.Is(err, fsm.LevelError(fsm.Version+1)) {
		t.Errorf("the table of a newer release: got the error %v, want a refusal of the downgrade", err)
	}
}
