package protect

import (
	"runtime"
	"testing"
	"time"
	"weak"

	"github.com/onced/onced"
)

func TestEndedOperationsFreeTheirMemory(t *testing.T) {
	var all []weak.Pointer[Operation]
	for range 100 {
		for range 10 { // Go removes stopped timers only if they are a large share of all.
			defer time.AfterFunc(time.Minute, func() {}).Stop()
		}
		o := &Operation{Request: onced.ReserveRequest{Lease: time.Hour}}
		o.renewed.Store(time.Now().UnixNano())
		o.StartRenewing(t.Context())
		defer time.AfterFunc(2*time.Hour, func() {}).Stop()
		o.StopRenewing()
		all = append(all, weak.Make(o))
	}
	runtime.GC()
	for i, o := range all {
		if o.Value() != nil {
			t.Fatalf("operation %d is still in memory", i)
		}
	}
}
