package gateway

import (
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/lab/testenv"
)

// The recordings in e2e/releases test that the records of the first release match. These tests cover the limits.

// asEarlier completes a key with the fingerprint of another one, and without a Request.
func (gw *testGateway) asEarlier(t *testing.T, key, like string) {
	t.Helper()
	rec := gw.record(like)
	rec.Key = onced.Key(key)
	granted, err := gw.keeper.Reserve(t.Context(), onced.ReserveRequest{ID: rec.ID, Fingerprint: rec.Fingerprint})
	if err == nil {
		_, err = gw.keeper.Complete(t.Context(), onced.CompleteRequest{ID: rec.ID, Token: granted.Record.Token, Response: rec.Response})
	}
	if err != nil {
		t.Fatal(err)
	}
}

func TestEarlierRuleIsOnlyForEarlierRecords(t *testing.T) {
	const elsewhere = "X-Original-URL: /other"
	u := startBlockingUpstream(t, "slow")
	gw := startGateway(t, u.upstream, Deps{}, Route{Match: "POST /charge", MaxConcurrent: "1"})
	gw.send(charge("new", "x")).expect(t, 201, "")
	<-u.started
	gw.asEarlier(t, "old", "new")
	gw.send(charge("new", "x", elsewhere)).expect(t, 409, onced.CodeConflict)
	gw.send(charge("old", "x", elsewhere)).expect(t, 201, "").replayed(t, "true")
	gw.send(charge("old", "y", elsewhere)).expect(t, 409, onced.CodeConflict)

	slow := gw.dial(charge("slow", "x"))
	<-u.started
	gw.send(charge("old", "x", elsewhere)).expect(t, 503, onced.CodeUnavailable) // A full route must not report a conflict.
	u.responses["slow"] <- created
	gw.read(slow).expect(t, 201, "")
}

func TestEarlierBodiesAreDecodedOneAtATime(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		const brotliOfX = "\x0b\x00\x80x\x03"
		gw := startGateway(t, startUpstream(t, respondWith(created)), Deps{RequestTimeout: time.Second}, Route{Match: "POST /charge"})
		gw.send(charge("new", "x")).expect(t, 201, "")
		gw.asEarlier(t, "old", "new")
		gw.g.decoding <- struct{}{}
		gw.send(charge("new", brotliOfX, "Content-Encoding: br")).expect(t, 409, onced.CodeConflict)
		gw.send(charge("old", brotliOfX, "Content-Encoding: br")).expect(t, 503, onced.CodeUnavailable)
		<-gw.g.decoding
		gw.send(charge("old", brotliOfX, "Content-Encoding: br")).expect(t, 201, "").replayed(t, "true")
	})
}
