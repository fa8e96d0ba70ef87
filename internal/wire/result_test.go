package wire

import (
	"bytes"
	"encoding/json"
	"net/http/httptest"
	"reflect"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
)

const at onced.Instant = 1_700_000_000_000 // 2023-11-14T22:13:20Z

var completed = onced.Record{ID: id, State: onced.StateCompleted, Fingerprint: "f", Attempt: 2, Token: 7, Owner: "o", CreatedAt: at,
	CompletedAt: at + 5, ExpiresAt: at + 86_400_005, Response: &onced.Response{Status: 201, Headers: []onced.Header{{Name: "A", Value: "b"}}, Body: []byte("hi")}}

// TestDecisions verifies that clients receive all fields of a decision.
func TestDecisions(t *testing.T) {
	want := admin.ListDecisionsResult{NextCursor: "7", Decisions: []admin.Decision{{ID: onced.ID{Tenant: "t", Scope: "s", Key: "k"},
		At: 1, Who: "w", Action: "released", Reason: "r", Route: "o", Request: "q", Attempt: 2}}}
	got, err := DecodeDecisions(EncodeDecisions(want))
	if diff := cmp.Diff(want, got); err != nil || diff != "" {
		t.Errorf("%v (-want +got):\n%s", err, diff)
	}
	history := admin.KeyHistory{Replays: admin.Replays{Count: 1, LastAt: 2, Since: 3, Complete: true}, Decisions: want.Decisions}
	decoded, err := DecodeKeyHistory(EncodeKeyHistory(history, true))
	if diff := cmp.Diff(history, decoded); err != nil || diff != "" {
		t.Errorf("%v (-want +got):\n%s", err, diff)
	}
}

func TestEncodedResults(t *testing.T) {
	running := onced.Record{ID: id, State: onced.StateInProgress, Fingerprint: "f", Attempt: 1, Token: 6, Owner: "o", Lease: 30 * time.Second,
		CreatedAt: at, LeaseExpiresAt: at + 30_000}
	checkpointed := running
	checkpointed.Checkpoint = []byte(`{"a":1}`)
	unknown := running
	unknown.State = onced.StateUnknown
	reported := unknown
	reported.ReportedUnknownAt = at + 7
	bare := completed
	bare.Response = nil
	expired := bare
	expired.State = onced.StateExpired
	omitted := completed
	omitted.Response = &onced.Response{Status: 200, BodyOmitted: true, Reference: "r"}
	absent := onced.Record{ID: id, Token: 7, Owner: "o"}
	cases := []struct {
		name      string
		got, want string
	}{
		{"reserved", string(EncodeReserveResult(onced.ReserveResult{Record: running}, TextBody)),
			`{"outcome":"reserved","replayed":false,"repeated":false,"key":"k/1","token":6,"owner":"o","attempt":1,"lease":"30s","lease_expires_at":"2023-11-14T22:13:50.000Z"}`},
		{"taken over", string(EncodeReserveResult(onced.ReserveResult{Record: checkpointed, Repeated: true}, TextBody)),
			`{"outcome":"reserved","replayed":false,"repeated":true,"key":"k/1","token":6,"owner":"o","attempt":1,"lease":"30s","lease_expires_at":"2023-11-14T22:13:50.000Z","checkpoint":{"a":1}}`},
		{"replayed", string(EncodeReserveResult(onced.ReserveResult{Record: completed, Replayed: true}, TextBody)),
			`{"outcome":"replayed","replayed":true,"response":{"status":201,"headers":[["A","b"]],"body":"hi"},"completed_at":"2023-11-14T22:13:20.005Z","expires_at":"2023-11-15T22:13:20.005Z","owner":"o"}`},
		{"replayed in base64", string(EncodeReserveResult(onced.ReserveResult{Record: completed, Replayed: true}, Base64Body)),
			`{"outcome":"replayed","replayed":true,"response":{"status":201,"headers":[["A","b"]],"body_base64":"aGk="},"completed_at":"2023-11-14T22:13:20.005Z","expires_at":"2023-11-15T22:13:20.005Z","owner":"o"}`},
		{"replayed, omitted", string(EncodeReserveResult(onced.ReserveResult{Record: omitted, Replayed: true}, TextBody)),
			`{"outcome":"replayed","replayed":true,"response":{"status":200,"headers":[],"body_omitted":true,"reference":"r"},"completed_at":"2023-11-14T22:13:20.005Z","expires_at":"2023-11-15T22:13:20.005Z","owner":"o"}`},
		{"renewed", string(EncodeRenewResult(running)), `{"lease_expires_at":"2023-11-14T22:13:50.000Z"}`},
		{"record running", string(EncodeRecord(running)),
			`{"key":"k/1","scope":"POST /charge","tenant":"acme","state":"in_progress","fingerprint":"f","attempt":1,"token":6,"owner":"o","created_at":"2023-11-14T22:13:20.000Z","lease":"30s","lease_expires_at":"2023-11-14T22:13:50.000Z"}`},
		{"record unknown", string(EncodeRecord(unknown)),
			`{"key":"k/1","scope":"POST /charge","tenant":"acme","state":"unknown","fingerprint":"f","attempt":1,"token":6,"owner":"o","created_at":"2023-11-14T22:13:20.000Z","lease":"30s","lease_expires_at":"2023-11-14T22:13:50.000Z"}`},
		{"record reported unknown", string(EncodeRecord(reported)),
			`{"key":"k/1","scope":"POST /charge","tenant":"acme","state":"unknown","fingerprint":"f","attempt":1,"token":6,"owner":"o","created_at":"2023-11-14T22:13:20.000Z","lease":"30s","lease_expires_at":"2023-11-14T22:13:50.000Z","reported_unknown_at":"2023-11-14T22:13:20.007Z"}`},
		{"record completed", string(EncodeRecord(completed)),
			`{"key":"k/1","scope":"POST /charge","tenant":"acme","state":"completed","fingerprint":"f","attempt":2,"token":7,"owner":"o","created_at":"2023-11-14T22:13:20.000Z","completed_at":"2023-11-14T22:13:20.005Z","expires_at":"2023-11-15T22:13:20.005Z","response":{"status":201,"headers":[["A","b"]],"body":"hi"}}`},
		{"record expired", string(EncodeRecord(expired)),
			`{"key":"k/1","scope":"POST /charge","tenant":"acme","state":"expired","fingerprint":"f","attempt":2,"token":7,"owner":"o","created_at":"2023-11-14T22:13:20.000Z","completed_at":"2023-11-14T22:13:20.005Z","expires_at":"2023-11-15T22:13:20.005Z"}`},
		{"record absent", string(EncodeRecord(absent)), `{"key":"k/1","scope":"POST /charge","tenant":"acme","state":"absent"}`},
		{"empty page", string(EncodeList(onced.ListResult{})), `{"records":[],"next_cursor":""}`},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			if c.got != c.want {
				t.Errorf("got\n%s\nwant\n%s", c.got, c.want)
			}
			if !json.Valid([]byte(c.got)) {
				t.Error("the result is not valid JSON")
			}
		})
	}
}

// TestCompleteFitsAProxy verifies that base64 does not take a complete past 1 MiB, and that escapes do not either.
func TestCompleteFitsAProxy(t *testing.T) {
	for _, body := range [][]byte{bytes.Repeat([]byte("a"), 1_000_000), bytes.Repeat([]byte(`"`), 750_000)} {
		r := onced.CompleteRequest{Token: 1, Response: &onced.Response{Status: 200, Body: body}}
		if n := len(EncodeComplete(r)); n > 1<<20 {
			t.Errorf("%d bytes of %q become %d", len(body), body[0], n)
		}
	}
}

func TestDecodedResults(t *testing.T) {
	reserved := onced.ReserveResult{Repeated: true, Record: onced.Record{ID: id, State: onced.StateInProgress, Attempt: 3, Token: 9, Owner: "o",
		Lease: time.Second, LeaseExpiresAt: at, Checkpoint: []byte(`[1,2]`)}}
	replayed := onced.ReserveResult{Replayed: true, Record: onced.Record{ID: id, State: onced.StateCompleted, CompletedAt: at, ExpiresAt: at + 1, Response: completed.Response}}
	binary := replayed
	binary.Record.Response = &onced.Response{Status: 200, Body: []byte("\x00\xff\x00")}
	whole := EncodeReserveResult(binary, BinaryBody)
	for length := range whole {
		if _, err := DecodeReserveResult(whole[:length], id); err == nil {
			t.Errorf("%q is taken for a complete replay", whole[:length])
		}
	}
	for _, want := range []onced.ReserveResult{reserved, replayed, binary} {
		for _, form := range []BodyForm{TextBody, Base64Body, BinaryBody} {
			got, err := DecodeReserveResult(EncodeReserveResult(want, form), id)
			if diff := cmp.Diff(want, got); err != nil || diff != "" {
				t.Errorf("%v\n%s", err, diff)
			}
		}
	}
	unknown := onced.Record{ID: id, State: onced.StateUnknown, Fingerprint: "f", Attempt: 1, Token: 6, Owner: "o", CreatedAt: at, LeaseExpiresAt: at + 30_000, ReportedUnknownAt: at + 7}
	for _, want := range []onced.Record{completed, unknown} {
		rec, err := DecodeRecord(EncodeRecord(want))
		if diff := cmp.Diff(want, rec); err != nil || diff != "" {
			t.Errorf("%v\n%s", err, diff)
		}
	}
	until, err := DecodeRenewResult(EncodeRenewResult(reserved.Record))
	if err != nil || until != at {
		t.Errorf("renewed: %v, %v", until, err)
	}
	bare := completed
	bare.Response = nil
	want := onced.ListResult{Records: []onced.Record{bare, bare}, NextCursor: "c"}
	page, err := DecodeList(EncodeList(onced.ListResult{Records: []onced.Record{bare, completed}, NextCursor: "c"}))
	if diff := cmp.Diff(want, page); err != nil || diff != "" {
		t.Errorf("%v\n%s", err, diff)
	}
}

// TestAllFieldsOfRecord verifies that each field of a record's JSON is encoded and decoded.
func TestAllFieldsOfRecord(t *testing.T) {
	want := completed
	want.State = onced.StateUnknown // may_run_until exists only then
	want.Lease, want.LeaseExpiresAt, want.ReportedUnknownAt = time.Second, at+1, at+2
	want.Timeout, want.ProbeAfter, want.OnLapse = time.Minute, time.Hour, onced.Retry
	want.Route, want.Request, want.Service, want.UnknownReason = "POST /{id}", "POST /7", "s", "timeout"
	want.Imported, want.GapQuietAt, want.RouteDigest = true, at+3, "d"
	want.Lookup, want.Step = &onced.Lookup{Name: "n", Account: "a", ByAccount: true}, &onced.Step{Name: "n", Key: "k", Scope: "s"}
	want.Operation = &onced.Progress{Name: "n", ResumeAt: at, Stopped: onced.StoppedByAge}
	want.Steps, want.Unfinished, want.Unconfirmed = []string{"a", "b"}, true, true
	want.Attempts = []onced.Attempt{{Number: 1, OperationAttempt: 2, StartedAt: at, UnknownAt: at + 1, UnknownReason: "r", Outcome: "executed", SettledBy: "lookup", SettledAt: at + 2}}
	want.Subject = &onced.Subject{
		Labels:  map[string]string{"order": "7", "user": "é"},
		OncePer: onced.Guard{Label: "order", Name: "pay", AcrossAccounts: true}, OneAtATime: onced.Guard{Label: "user", Name: "wallet"},
		Pays: onced.OrderGuard{Label: "order", Name: "payment", Proof: true},
	}
	want.Declined, want.Allowed, want.WouldRefuse = true, true, onced.CodeGuardDone
	want.OrderStatus, want.Tombstone = onced.OrderFailed, time.Hour
	want.Repeats = &onced.Repeat{Of: id, Cause: onced.RepeatWhileRunning}
	erased := want
	erased.ErasedAt, erased.Subject = at+4, want.Subject.Erased(func(string) [8]byte { return [8]byte{1} })
	if got, err := DecodeRecord(EncodeRecord(erased)); err != nil || !cmp.Equal(erased, got) {
		t.Errorf("%v\n%s", err, cmp.Diff(erased, got))
	}
	for field, value := range reflect.ValueOf(*newRecord(erased).Details).Fields() {
		if value.IsZero() {
			t.Errorf("%s is not encoded, or not set in this test", field.Name)
		}
	}
	got, err := DecodeRecord(EncodeRecord(want))
	if diff := cmp.Diff(want, got); err != nil || diff != "" {
		t.Errorf("%v\n%s", err, diff)
	}
}

func TestResultOfNewerRelease(t *testing.T) {
	got, err := DecodeReserveResult([]byte(`{"outcome":"reserved","later":{"a":[1,null,{}]},"token":4,"owner":"o"}`), id)
	if err != nil || got.Record.Token != 4 {
		t.Errorf("%+v, %v", got, err)
	}
}

// TestInvalidResults verifies that only a clear success counts as one.
func TestInvalidResults(t *testing.T) {
	for _, body := range []string{``, `{}`, `{"outcome":"reserved"}`, `{"outcome":"replayed"}`, `{"token":1}`, `<html>`, `{"outcome":"reserved","token":1.0}`,
		`{"outcome":"reserved","token":1} x`, `{"outcome":"granted","token":1}`} {
		if got, err := DecodeReserveResult([]byte(body), id); err == nil {
			t.Errorf("%s was decoded as %+v", body, got)
		}
	}
	if _, err := DecodeRenewResult([]byte(`{}`)); err == nil {
		t.Error("accepted a renew without a time")
	}
	if _, err := DecodeRecord([]byte(`{"state":"completed"}`)); err == nil {
		t.Error("accepted a record without a key")
	}
	if _, err := DecodeList([]byte(`{"records":[]}`)); err == nil {
		t.Error("accepted a list without next_cursor")
	}
}

func TestProblems(t *testing.T) {
	running := onced.Record{ID: id, State: onced.StateInProgress, Fingerprint: "f", Attempt: 1, Token: 6, Owner: "o", CreatedAt: at, LeaseExpiresAt: at + 30_000}
	for _, info := range onced.Codes {
		want := onced.Problem{Code: info.Code, Detail: "why \"so\"", RetryAfter: 3 * time.Second, Record: &running}
		sent, withResponse := want, running
		withResponse.Response = completed.Response
		sent.Record = &withResponse
		body := EncodeProblem(&sent, ProblemForm{})
		var members map[string]any
		if err := json.Unmarshal(body, &members); err != nil {
			t.Fatal(err)
		}
		if _, ok := members["record"].(map[string]any)["response"]; ok {
			t.Error("the problem contains a response")
		}
		delete(members, "record")
		expected := map[string]any{"type": "/problems/" + string(info.Code), "title": info.Title, "status": float64(info.Status), "detail": want.Detail,
			"code": string(info.Code), "retry": string(info.Retry), "retry_after": 3.0}
		if diff := cmp.Diff(expected, members); diff != "" {
			t.Error(diff)
		}
		if diff := cmp.Diff(&want, DecodeProblem(body, info.Status)); diff != "" {
			t.Error(diff)
		}
	}
}

func TestUnknownErrorResponses(t *testing.T) {
	for _, body := range []string{``, `<html>502</html>`, `{"code":"new_code","detail":"later"}`, `{"title":"x"}`, `null`} {
		if p := DecodeProblem([]byte(body), 502); p.Code != onced.CodeUnavailable || p.Detail == "" {
			t.Errorf("%s was decoded as %v", body, p)
		}
	}
}

func TestWriteProblem(t *testing.T) {
	cases := []struct {
		problem    onced.Problem
		status     int
		wantStatus int
		retryAfter string
	}{
		{onced.Problem{Code: onced.CodeConflict}, 0, 409, ""},
		{onced.Problem{Code: onced.CodeConflict}, 422, 422, ""},
		{onced.Problem{Code: onced.CodeRequestInProgress, RetryAfter: time.Millisecond}, 0, 409, "1"},
		{onced.Problem{Code: onced.CodeRequestInProgress, RetryAfter: 1001 * time.Millisecond}, 0, 409, "2"},
		{onced.Problem{Code: "no such code", RetryAfter: 2 * time.Second}, 0, 503, "2"},
	}
	for _, c := range cases {
		w := httptest.NewRecorder()
		WriteProblem(w, &c.problem, c.status)
		if w.Code != c.wantStatus || w.Header().Get("Retry-After") != c.retryAfter || w.Header().Get("Content-Type") != ProblemType || w.Header().Get("Cache-Control") != "no-store" {
			t.Errorf("%v: %d %v", c.problem, w.Code, w.Header())
		}
		var body struct{ Status int }
		if err := json.Unmarshal(w.Body.Bytes(), &body); err != nil || body.Status != c.wantStatus {
			t.Errorf("body %s: %v", w.Body, err)
		}
	}
}
