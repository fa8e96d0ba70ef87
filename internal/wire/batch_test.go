package wire

import (
	"encoding/json/jsontext"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/onced/onced"
)

func idOf(scope string, key onced.Key) onced.ID { return onced.ID{Tenant: "t", Scope: scope, Key: key} }

func TestBatch(t *testing.T) {
	got, err := DecodeBatch([]byte(`{"operations":[
		{"op":"reserve","key":"a/b","scope":"s","fingerprint":"f","owner":"o","lease":"1m","on_lapse":"retry","takeover":4},
		{"op":"complete","key":"\"q\"","token":7,"response":{"status":201,"body":"hi"}},
		{"op":"complete","key":"u","token":8,"outcome":"unknown"},
		{"op":"release","key":"r","owner":"o"},
		{"op":"renew","key":"n","token":9,"checkpoint":{"a":1}}]}`), "t")
	want := []Operation{
		{Request: onced.ReserveRequest{ID: idOf("s", "a/b"), Fingerprint: "f", Owner: "o", Lease: time.Minute, OnLapse: onced.Retry, Takeover: 4}},
		{Request: onced.CompleteRequest{ID: idOf("", `"q"`), Token: 7, Response: &onced.Response{Status: 201, Body: []byte("hi")}}},
		{Request: onced.CompleteRequest{ID: idOf("", "u"), Token: 8, Unknown: true}},
		{Request: onced.ReleaseRequest{ID: idOf("", "r"), Owner: "o"}},
		{Request: onced.RenewRequest{ID: idOf("", "n"), Token: 9, Checkpoint: []byte(`{"a":1}`)}},
	}
	if diff := cmp.Diff(want, got); err != nil || diff != "" {
		t.Errorf("%v\n%s", err, diff)
	}
}

func TestOperationWithFieldsInAnyOrder(t *testing.T) {
	got, err := DecodeBatch([]byte(` { "operations" : [ {"token":3,"scope":"s", "key":"\u006b", "op":"renew"} ] } `), "t")
	want := []Operation{{Request: onced.RenewRequest{ID: idOf("s", "k"), Token: 3}}}
	if diff := cmp.Diff(want, got); err != nil || diff != "" {
		t.Errorf("%v\n%s", err, diff)
	}
}

// TestInvalidOperations verifies that an invalid operation does not affect the others.
func TestInvalidOperations(t *testing.T) {
	for _, c := range []struct {
		operation string
		code      onced.Code
		wants     string
	}{
		{`{"op":"extend","key":"k"}`, onced.CodeInvalidRequest, `the field "op" is "extend"`},
		{`{"key":"k"}`, onced.CodeInvalidRequest, `the field "op" is ""`},
		{`{"op":7,"key":"k"}`, onced.CodeInvalidRequest, `the field "op" cannot be a number`},
		{`{"op":"renew","token":1}`, onced.CodeKeyRequired, `the field "key" is missing`},
		{`{"op":"renew","key":"","token":1}`, onced.CodeKeyInvalid, "the key is empty"},
		{`{"op":"renew","key":"\n","token":1}`, onced.CodeKeyInvalid, "0x0A"},
		{`{"op":"renew","key":"\ud800","token":1}`, onced.CodeInvalidRequest, `invalid surrogate pair`},
		{`{"op":"renew","key":"k","scope":"é","token":1}`, onced.CodeInvalidRequest, "the scope has byte 0xC3"},
		{`{"op":"renew","key":"k"}`, onced.CodeInvalidRequest, `token is missing`},
		{`{"op":"renew","key":"k","token":1,"key":"l"}`, onced.CodeInvalidRequest, `duplicate object member name`},
		{`{"op":"renew","key":"k","token":1,"owner":"o"}`, onced.CodeInvalidRequest, `the field "owner" is unknown`},
		{`{"op":"renew","key":"k","token":1,"Lease":"1s"}`, onced.CodeInvalidRequest, `the field "Lease" is unknown`},
		{`{"op":"reserve","key":"k","fingerprint":"","wait":"1s"}`, onced.CodeInvalidRequest, `a reserve in a batch cannot have the field "wait"`},
		{`{"op":"reserve","key":"k"}`, onced.CodeInvalidRequest, `the field "fingerprint" is missing`},
		{`{"op":"reserve","key":"k","fingerprint":"","lease":"1ms"}`, onced.CodeInvalidRequest, `lease is 1ms`},
		{`{"op":"complete","key":"k","token":1}`, onced.CodeInvalidRequest, `"response" or "outcome":"unknown"`},
		{`{"op":"complete","key":"k","token":1,"response":{"status":99}}`, onced.CodeInvalidRequest, `the response has status 99`},
		{`{"op":"release","key":"k"}`, onced.CodeInvalidRequest, `either "token" or "owner"`},
		{`{"op":"resolve","key":"k","outcome":"released","reason":"r"}`, onced.CodeInvalidRequest, `"resolve"`},
		{`7`, onced.CodeInvalidRequest, `the body cannot be a number`},
		{`null`, onced.CodeKeyRequired, `the field "key" is missing`},
	} {
		got, err := DecodeBatch([]byte(`{"operations":[{"op":"renew","key":"a","token":1},`+c.operation+`,{"op":"renew","key":"b","token":2}]}`), "t")
		if err != nil || len(got) != 3 || got[0].Err != nil || got[2].Err != nil || got[2].Request.(onced.RenewRequest).Token != 2 {
			t.Errorf("%s: %v, %v", c.operation, got, err)
			continue
		}
		if bad := got[1]; bad.Request != nil || onced.CodeOf(bad.Err) != c.code || !strings.Contains(onced.AsProblem(bad.Err).Detail, c.wants) {
			t.Errorf("%s: %v, want %s naming %q", c.operation, bad.Err, c.code, c.wants)
		}
	}
}

func TestInvalidBatches(t *testing.T) {
	renew := `{"op":"renew","key":"a","token":1}`
	many := func(n int) string {
		return `{"operations":[` + strings.TrimSuffix(strings.Repeat(renew+",", n), ",") + `]}`
	}
	for body, wants := range map[string]string{
		"":                                       "the body is empty",
		"[]":                                     `the body cannot be an array`,
		"{}":                                     `the field "operations" is missing`,
		`{"operations":{}}`:                      `the field "operations" cannot be an object`,
		`{"operations":[` + renew + `}`:          `not valid JSON`,
		`{"operations":[{"op":"renew",}`:         `not valid JSON`,
		`{"operations":[],"atomic":true}`:        `the field "atomic" is unknown`,
		`{"operations":[` + renew + `]} x`:       `after top-level value`,
		`{"operations":[{"op":"` + "\xff" + `"}`: `unexpected EOF`,
		many(MaxOperations + 1):                  `the field "operations" is invalid: a batch can have up to 1000 operations`,
	} {
		got, err := DecodeBatch([]byte(body), "t")
		if onced.CodeOf(err) != onced.CodeInvalidRequest || !strings.Contains(onced.AsProblem(err).Detail, wants) {
			t.Errorf("%.60s: %d operations, %v, want %q", body, len(got), err, wants)
		}
	}
	for _, n := range []int{0, 1, MaxOperations} {
		if got, err := DecodeBatch([]byte(many(n)), "t"); err != nil || len(got) != n {
			t.Errorf("%d operations: got %d, %v", n, len(got), err)
		}
	}
}

func TestResults(t *testing.T) {
	got := EncodeResults([]jsontext.Value{
		WithStatus(200, EncodeReleaseResult("k")),
		EncodeProblem(&onced.Problem{Code: onced.CodeConflict, Detail: "d"}, ProblemForm{}),
	})
	want := `{"results":[{"status":200,"key":"k"},{"type":"/problems/idempotency_conflict","title":"The key was used for a different request",` +
		`"status":409,"detail":"d","code":"idempotency_conflict","retry":"fix"}]}`
	if string(got) != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

func TestEncodeBatch(t *testing.T) {
	reserve := onced.ReserveRequest{ID: onced.ID{Tenant: "other", Scope: `"s"`, Key: `k\`}, Fingerprint: "f", RouteDigest: "d"}
	release := onced.ReleaseRequest{ID: onced.ID{Tenant: "acme", Key: "k"}, Token: 7}
	got, err := DecodeBatch(EncodeBatch([]Call{
		{"reserve", reserve.ID, reserve.RouteDigest, EncodeReserve(reserve)},
		{"release", onced.ID{Key: "k"}, "", EncodeRelease(release)},
	}), "acme")
	if diff := cmp.Diff([]Operation{{Request: reserve}, {Request: release}}, got); err != nil || diff != "" {
		t.Errorf("%v\n%s", err, diff)
	}
	for _, fields := range []string{`"tenant":""`, `"tenant":"a b"`, `"tenant":"a","tenant":"b"`, `"route_digest":"d"`} {
		got, err := DecodeBatch([]byte(`{"operations":[{"op":"release","key":"k","token":1,`+fields+`}]}`), "acme")
		if err != nil || got[0].Err == nil {
			t.Errorf("%s: %+v, %v", fields, got, err)
		}
	}
}

func TestDecodeResults(t *testing.T) {
	got, err := DecodeResults([]byte(`{"later":[1], "results": [ {"status":201,"a":"]"} , {"code":"c","status":409}]}`), 2)
	want := []Result{{201, []byte(`{"status":201,"a":"]"}`)}, {409, []byte(`{"code":"c","status":409}`)}}
	if diff := cmp.Diff(want, got); err != nil || diff != "" {
		t.Errorf("%v\n%s", err, diff)
	}
	for _, body := range []string{
		``, `[]`, `{}`, `{"results":null}`, `{"results":[]}`, `{"results":[1]}`, `{"results":[{},{}]}`, `{"results":[{"status":200,`, `{"results":[{}]`,
	} {
		if got, err := DecodeResults([]byte(body), 1); err == nil {
			t.Errorf("%s: %v", body, got)
		}
	}
}
