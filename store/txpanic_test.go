package store

import (
	"testing"

	"github.com/onced/onced/fsm"
)

func TestCommitAfterPanic(t *testing.T) {
	dir, err := Open(t.TempDir(), Options{Fatal: func(err error) { t.Error(err) }})
	if err != nil {
		t.Fatal(err)
	}
	defer dir.Close()
	func() {
		defer func() { _ = recover() }()
		tx := dir.Table().Begin()
		tx.PutCounts("acme", fsm.Counts{Keys: 1})
		tx.putValues = append(tx.putValues, nil)
		t.Errorf("Commit returned %v, want a panic", tx.Commit(1, 1))
	}()
	if err := dir.Table().Begin().Commit(1, 1); err != nil {
		t.Fatal(err)
	}
	if counts, err := dir.Table().Begin().Counts("acme"); err != nil || counts != (fsm.Counts{}) {
		t.Errorf("got %+v, %v; want nothing of the failed commit", counts, err)
	}
}
