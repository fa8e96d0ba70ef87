//go:build exhaustive

package store

import (
	"errors"
	"testing"

	"github.com/onced/onced/internal/crypt"
)

func TestPowerLossWhileEncrypting(t *testing.T) {
	for _, unsynced := range []int{0, 50, 100} {
		p := newPowerLoss(unsynced)
		d, err := openMem(t, p.disk(), noFatal(t), keyA, keyB)
		must(t, err)
		commitCards(t, d, 1, 6)
		p.call(t, uint64(6), func() error { return errors.Join(d.UseKey(keyB.ID()), d.Table().Encrypt(t.Context(), silent)) })
		commitCards(t, d, 7, 8) // appends to the rewritten manifest
		p.set(uint64(8))
		p.fail("the end")
		p.set(nil)
		mustClose(t, d)
		if len(p.outcomes) < 20 {
			t.Fatalf("only %d writes", len(p.outcomes))
		}
		for i, o := range p.outcomes {
			keys := crypt.Ring{keyB, keyA}
			if i == len(p.outcomes)-1 {
				keys = keys[:1]
			}
			again, err := openMem(t, o.disk, noFatal(t), keys...)
			if err != nil {
				t.Fatalf("%d%% unsynced, after a power loss before %s: %v", unsynced, o.before, err)
			}
			checkCards(t, again, o.during.(uint64))
			mustClose(t, again)
		}
	}
}
