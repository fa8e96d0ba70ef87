package wire

import (
	"bytes"
	"encoding/json"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/net/http/httpguts"

	"github.com/onced/onced"
)

// FuzzRequests verifies that every accepted request is valid JSON and can be encoded again without loss.
func FuzzRequests(f *testing.F) {
	for _, seed := range []string{`{"fingerprint":"a\u00e9","owner":"o","lease":"1s","takeover":5}`, `{"token":1,"outcome":"unknown"}`,
		`{"token":1,"response":{"status":200,"headers":[["A","b"],["C","/w==","base64"]],"body_base64":"/w=="},"retention":"1h"}`,
		`{"token":1,"owner":"o"}`, `{"token":1,"checkpoint":{"a":[1.5e3,"\ud800"]}}`, `{"outcome":"released","reason":"r","force":true}`,
		`{"scope":"s","key":"k","token":1,"outcome":"completed","value":"\u0000","reason":"r"}`, `{"a`, `[`, "\x00"} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		accepted := false
		if r, err := DecodeReserve(data, id); err == nil {
			accepted = true
			again, err := DecodeReserve(EncodeReserve(r), id)
			if err != nil || again != r {
				t.Errorf("reserve: %+v was decoded as %+v, %v", r, again, err)
			}
		}
		if r, err := DecodeComplete(data, id); err == nil {
			accepted = true
			again, err := DecodeComplete(EncodeComplete(r), id)
			if err != nil || !again.Response.Equal(r.Response) || again.Token != r.Token || again.Unknown != r.Unknown || again.Retention != r.Retention {
				t.Errorf("complete: %+v was decoded as %+v, %v", r, again, err)
			}
		}
		if r, err := DecodeRelease(data, id); err == nil {
			accepted = true
			if again, err := DecodeRelease(EncodeRelease(r), id); err != nil || again != r {
				t.Errorf("release: %+v was decoded as %+v, %v", r, again, err)
			}
		}
		if r, err := DecodeRenew(data, id); err == nil {
			accepted = true
			if again, err := DecodeRenew(EncodeRenew(r), id); err != nil || !bytes.Equal(again.Checkpoint, r.Checkpoint) || again.Token != r.Token || again.Lease != r.Lease {
				t.Errorf("renew: %+v was decoded as %+v, %v", r, again, err)
			}
		}
		if r, err := DecodeResolve(data, id); err == nil {
			accepted = true
			if again, err := DecodeResolve(EncodeResolve(r), id); err != nil || !again.Response.Equal(r.Response) || again.Reason != r.Reason || again.Force != r.Force {
				t.Errorf("resolve: %+v was decoded as %+v, %v", r, again, err)
			}
		}
		if r, err := DecodeResolveMarker(data, id.Tenant); err == nil {
			accepted = true
			again, err := DecodeResolveMarker(EncodeResolveMarker(r), id.Tenant)
			if diff := cmp.Diff(r, again); err != nil || diff != "" {
				t.Errorf("resolve a marker: %v\n%s", err, diff)
			}
		}
		if accepted && !json.Valid(data) {
			t.Errorf("accepted invalid JSON: %q", data)
		}
	})
}

// FuzzResponse verifies that every response survives the API byte for byte, in a record and in a replay.
func FuzzResponse(f *testing.F) {
	f.Add(200, "Content-Type", "text/plain", []byte("héllo"), false)
	f.Add(599, "X", "\xe9\xff", []byte{0xff, 0x00}, true)
	f.Fuzz(func(t *testing.T, status int, name, value string, body []byte, omitted bool) {
		if status < 100 || status > 599 || !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(value) || len(name)+len(value) > MaxHeaderBytes {
			return
		}
		want := onced.Response{Status: status, Headers: []onced.Header{{Name: name, Value: value}, {Name: name, Value: ""}}}
		if want.BodyOmitted = omitted; !omitted {
			want.Body = body
		}
		rec := onced.Record{ID: id, State: onced.StateCompleted, Response: &want, Token: 1, CompletedAt: at, ExpiresAt: at}
		text := EncodeRecord(rec)
		if !json.Valid(text) || !utf8.Valid(text) {
			t.Fatalf("not JSON: %q", text)
		}
		got, err := DecodeRecord(text)
		if err != nil || !got.Response.Equal(&want) {
			t.Errorf("record: %+v, %v", got.Response, err)
		}
		replay, err := DecodeReserveResult(EncodeReserveResult(onced.ReserveResult{Replayed: true, Record: rec}, TextBody), id)
		if err != nil || !replay.Record.Response.Equal(&want) {
			t.Errorf("replay: %+v, %v", replay.Record.Response, err)
		}
		if utf8.Valid(body) && !omitted && bytes.Contains(text, []byte("body_base64")) {
			t.Errorf("a text body was sent as base64: %s", text)
		}
	})
}

func FuzzProblem(f *testing.F) {
	f.Add([]byte(`{"code":"stale_token","retry_after":3,"detail":"x","record":{"key":"k","state":"unknown"}}`), 409)
	f.Fuzz(func(t *testing.T, data []byte, status int) {
		p := DecodeProblem(data, status)
		if p.Code.Info().Code != p.Code {
			t.Fatalf("got an unknown code: %+v", p)
		}
		again := DecodeProblem(EncodeProblem(p, ProblemForm{}), status)
		if p.RetryAfter < time.Second {
			again.RetryAfter = p.RetryAfter
		}
		if p.Record == nil && !cmp.Equal(p, again) {
			t.Errorf("%+v was decoded as %+v", p, again)
		}
	})
}
