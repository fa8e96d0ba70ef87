package gateway

import (
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
)

func (gw *testGateway) importKey(t *testing.T, state onced.State, response *onced.Response) {
	t.Helper()
	item := admin.Item{ID: onced.ID{Tenant: "acme", Key: "old"}, State: state, Response: response, Request: "POST /charge"}
	if _, err := gw.keeper.Import(t.Context(), admin.ImportRequest{Items: []admin.Item{item}}); err != nil {
		t.Fatal(err)
	}
}

// TestLookupOfImportedKey verifies that a lookup can complete an imported record, but cannot run its operation again.
func TestLookupOfImportedKey(t *testing.T) {
	l := startPaymentService(t)
	gw := startGateway(t, l.fakeUpstream, Deps{}, probing)
	gw.importKey(t, onced.StateUnknown, nil)
	gw.keeper.clockAhead.Store(time.Hour.Milliseconds())
	l.setLookUp(chargeNotFound)
	gw.send(charge("old", "x")).expect(t, 409, onced.CodeOutcomeUnknown)
	l.setLookUp(chargeFound)
	gw.send(charge("old", "x")).expect(t, 201, "").replayed(t, "true")
	l.expect(0, 2)
}

// TestImportedKeyOnBusyRoute verifies that the first retry is not a conflict, which would advise a new key.
func TestImportedKeyOnBusyRoute(t *testing.T) {
	u := startBlockingUpstream(t, "slow")
	gw := startGateway(t, u.upstream, Deps{}, Route{Match: "POST /charge", MaxConcurrent: "1"})
	gw.importKey(t, onced.StateCompleted, &onced.Response{Status: 201})
	slow := gw.dial(charge("slow", "x"))
	<-u.started
	gw.send(charge("old", "x")).expect(t, 503, onced.CodeUnavailable)
	u.responses["slow"] <- created
	gw.read(slow).expect(t, 201, "")
	gw.send(charge("old", "x")).expect(t, 201, "").replayed(t, "true")
}

func TestImportedKeyOnAnotherRoute(t *testing.T) {
	u := startBlockingUpstream(t)
	gw := startGateway(t, u.upstream, Deps{}, Route{Match: "POST /charge"}, Route{Match: "POST /refund"})
	gw.importKey(t, onced.StateCompleted, &onced.Response{Status: 201})
	gw.send(strings.Replace(charge("old", "x"), "/charge", "/refund", 1)).expect(t, 409, onced.CodeConflict)
	gw.send(charge("old", "x")).expect(t, 201, "").replayed(t, "true")
}
