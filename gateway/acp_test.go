package gateway

import (
	"strings"
	"testing"
)

// TestACPRequests verifies which requests are the same under the Agentic Commerce Protocol.
func TestACPRequests(t *testing.T) {
	up := startUpstream(t, respondWith(strings.Replace(created, "\r\n", "\r\nIdempotent-Replayed: true\r\nIdempotency-Key: other\r\n", 1)))
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /sessions/{id}", Contract: "acp"})
	send := func(path, body, kind string) reply {
		t.Helper()
		got := gw.send(post(path, `"k"`, body, "Content-Type: "+kind))
		if keys := got.header["Idempotency-Key"]; len(keys) != 1 || keys[0] != `"k"` {
			t.Errorf("%s: the response has the keys %q", body, keys)
		}
		return got
	}
	marker := func(r reply) string { return r.expect(t, 201, "").header.Get("Idempotent-Replayed") }
	if got := marker(send("/sessions/1", `{"quantity":1,"total":100}`, "application/json")); got != "" {
		t.Errorf("the first response is marked as a replay: %q", got)
	}
	if got := marker(send("/sessions/1", `{"total":1e2,"quantity":1.0}`, "application/json; charset=utf-8")); got != "true" {
		t.Errorf("a response to the same values is not a replay: %q", got)
	}
	send("/sessions/1", `{"quantity":1,"total":100,"coupon":null}`, "application/json").expect(t, 422, "idempotency_conflict")
	if got := marker(send("/sessions/2", `{"quantity":1,"total":100}`, "application/json")); got != "" {
		t.Errorf("the same key on another path is a replay: %q", got)
	}
	gw.expectRuns(2)
}

func TestACPEchoesTheRequestID(t *testing.T) {
	up := startUpstream(t, respondWith(strings.Replace(created, "\r\n", "\r\nRequest-Id: first\r\n", 1)))
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge", Contract: "acp"})
	for _, c := range []struct {
		id, key, body string
		status        int
	}{{"first", "k", "x", 201}, {"replay", "k", "x", 201}, {"conflict", "k", "y", 422}, {"no key", "", "x", 400}} {
		if got := gw.send(charge(c.key, c.body, "Request-Id: "+c.id)).expect(t, c.status, "").header["Request-Id"]; len(got) != 1 || got[0] != c.id {
			t.Errorf("%s: the response has the IDs %q", c.id, got)
		}
	}
	gw.expectRuns(1)
}

func TestACPKeysWithSpaces(t *testing.T) {
	gw := startGateway(t, startUpstream(t, respondWith(created)), Deps{}, Route{Match: "POST /charge", Contract: "acp"}, Route{Match: "POST /other"})
	for _, key := range []string{"order 1", "order 1", `"order 1"`} {
		if got := gw.send(charge(key, "x")).expect(t, 201, "").header.Get("Idempotency-Key"); got != key {
			t.Errorf("the response to %s has the key %q", key, got)
		}
	}
	gw.send(charge("order 1, order 2", "x")).expect(t, 400, "idempotency_key_invalid")
	gw.send(post("/other", "order 1", "x")).expect(t, 400, "idempotency_key_invalid")
	gw.expectRuns(1)
}
