package notify

import (
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/stored"
)

// TestErasure verifies that waiting events and notes lose the content of an erased record, and are still delivered.
func TestErasure(t *testing.T) {
	inVirtualTime(t, func(f *fixture) {
		f.setReceiver(refuse)
		for _, key := range []string{"erased", "kept"} {
			f.end(f.reserve(onced.ReserveRequest{ID: id(key), Request: "POST /cards/4242"}).Record, nil)
		}
		f.want(after + soon)
		f.erase(onced.EraseRequest{Tenant: "acme", Key: "erased"})
		f.want(soon)
		f.resolve(id("erased"), nil)
		f.setReceiver(nil)
		for _, e := range f.want(lastRetry+soon, "unknown erased", "unknown kept", "settled erased not_executed operator ops checked") {
			if isErased := e.Data.Request == "" && e.Data.Reason == stored.ErasedReason; isErased != (e.Data.Key == "erased") {
				t.Errorf("got %+v", e)
			}
		}
	})
}
