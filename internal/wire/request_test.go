package wire

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/onced/onced"
)

var id = onced.ID{Tenant: "acme", Scope: "POST /charge", Key: "k/1"}

// invalidBody is a body that must be rejected, and a part of the expected message.
type invalidBody struct{ name, body, want string }

func checkInvalid(t *testing.T, decode func(data []byte) error, cases []invalidBody) {
	t.Helper()
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			err := decode([]byte(c.body))
			if onced.CodeOf(err) != onced.CodeInvalidRequest {
				t.Fatalf("got %v, want invalid_request", err)
			}
			if !strings.Contains(err.Error(), c.want) {
				t.Errorf("got %q, want it to contain %q", err, c.want)
			}
		})
	}
}

func TestInvalidReserve(t *testing.T) {
	decode := func(data []byte) error { _, err := DecodeReserve(data, id); return err }
	checkInvalid(t, decode, []invalidBody{
		{"empty", "", "the body is empty"},
		{"blank", " \n", "the body is empty"},
		{"array", `[]`, `the body cannot be an array`},
		{"null", `null`, `the body is invalid: null is not allowed`},
		{"cut", `{"fingerprint":"a"`, `unexpected EOF`},
		{"cut in a string", `{"fingerprint":"a`, `unexpected EOF`},
		{"cut in an escape", `{"fingerprint":"a\`, `unexpected EOF`},
		{"no fingerprint", `{}`, `the field "fingerprint" is missing`},
		{"no fingerprint among others", `{"owner":"o"}`, `the field "fingerprint" is missing`},
		{"unknown", `{"fingerprint":"","leese":"1s"}`, `the field "leese" is unknown`},
		{"other case", `{"Fingerprint":""}`, `the field "Fingerprint" is unknown`},
		{"Kelvin sign", `{"fingerprint":"","to\u212aen":1}`, `the field "toKen" is unknown`},
		{"twice", `{"fingerprint":"a","fingerprint":"a"}`, `duplicate object member name`},
		{"twice by escape", `{"fingerprint":"a","f\u0069ngerprint":"b"}`, `duplicate object member name`},
		{"trailing value", `{"fingerprint":"a"}{}`, `after top-level value`},
		{"trailing comma", `{"fingerprint":"a",}`, `not valid JSON`},
		{"trailing byte", "{\"fingerprint\":\"a\"}\x00", `after top-level value`},
		{"byte order mark", "\ufeff{\"fingerprint\":\"a\"}", `not valid JSON`},
		{"fingerprint null", `{"fingerprint":null}`, `the field "fingerprint" is missing`},
		{"fingerprint number", `{"fingerprint":1}`, `the field "fingerprint" cannot be a number`},
		{"fingerprint long", `{"fingerprint":"` + strings.Repeat("f", 257) + `"}`, "fingerprint is 257 bytes long"},
		{"fingerprint no UTF-8", "{\"fingerprint\":\"\xff\"}", `invalid UTF-8`},
		{"name no UTF-8", "{\"fingerprint\":\"\",\"\xff\":1}", `invalid UTF-8`},
		{"lone surrogate", `{"fingerprint":"\ud800"}`, `invalid surrogate pair`},
		{"surrogates swapped", `{"fingerprint":"\udc00\ud800"}`, `invalid surrogate pair`},
		{"surrogate then other", `{"fingerprint":"\ud800\u0041"}`, `invalid surrogate pair`},
		{"raw control", "{\"fingerprint\":\"a\nb\"}", `not valid JSON`},
		{"raw control after escape", "{\"fingerprint\":\"a\\n\nb\"}", `not valid JSON`},
		{"bad escape", `{"fingerprint":"\x41"}`, `invalid escape sequence`},
		{"short escape", `{"fingerprint":"\u00g0"}`, `invalid escape sequence`},
		{"owner long", `{"fingerprint":"","owner":"` + strings.Repeat("o", 65) + `"}`, "owner is 65 bytes long"},
		{"lease number", `{"fingerprint":"","lease":30}`, `the field "lease" is invalid: JSON value must be string type`},
		{"lease no unit", `{"fingerprint":"","lease":"30"}`, `the field "lease" is invalid: invalid duration "30"`},
		{"lease zero", `{"fingerprint":"","lease":"0s"}`, `the field "lease" is invalid: the duration "0s" is not positive`},
		{"lease short", `{"fingerprint":"","lease":"99ms"}`, `lease is 99ms`},
		{"lease long", `{"fingerprint":"","lease":"24h1ms"}`, `lease is 24h0m0.001s`},
		{"lease negative", `{"fingerprint":"","lease":"-1s"}`, `the field "lease" is invalid: the duration "-1s" is not positive`},
		{"retention zero", `{"fingerprint":"","retention":"0"}`, `the field "retention" is invalid: the duration "0" is not positive`},
		{"retention long", `{"fingerprint":"","retention":"9601h"}`, `retention is 9601h0m0s`},
		{"tombstone negative", `{"fingerprint":"","tombstone":"-1s"}`, `tombstone is -1s`},
		{"wait long", `{"fingerprint":"","wait":"61s"}`, `wait is 1m1s`},
		{"policy", `{"fingerprint":"","on_lapse":"rerun"}`, "expected hold or retry"},
		{"policy empty", `{"fingerprint":"","on_lapse":""}`, "expected hold or retry"},
		{"takeover zero", `{"fingerprint":"","takeover":0}`, `the field "takeover" is invalid: expected an integer from 1 to 2^53-1`},
		{"takeover string", `{"fingerprint":"","takeover":"7"}`, `the field "takeover" cannot be a string`},
		{"takeover 2^53", `{"fingerprint":"","takeover":9007199254740992}`, `the field "takeover" is invalid: expected an integer from 1 to 2^53-1`},
		{"takeover 2^64+1", `{"fingerprint":"","takeover":18446744073709551617}`, `the field "takeover" is invalid: expected an integer from 1 to 2^53-1`},
		{"takeover exponent", `{"fingerprint":"","takeover":1e3}`, `the field "takeover" is invalid: expected an integer from 1 to 2^53-1`},
		{"takeover fraction", `{"fingerprint":"","takeover":1.0}`, `the field "takeover" is invalid: expected an integer from 1 to 2^53-1`},
		{"takeover negative", `{"fingerprint":"","takeover":-1}`, `the field "takeover" is invalid: expected an integer from 1 to 2^53-1`},
		{"takeover leading zero", `{"fingerprint":"","takeover":07}`, `the field "takeover" is invalid: expected an integer from 1 to 2^53-1`},
		{"single quotes", `{'fingerprint':''}`, `not valid JSON`},
	})
}

func TestReserve(t *testing.T) {
	body := ` {"fingerprint":"\u0000\"\\\/\ud83d\ude00é","owner":"o-1","lease":"100ms","retention":"9600h","tombstone":"1h30m",
	 "on_lapse":"retry","wait":"1m","takeover":9007199254740991}` + "\n"
	got, err := DecodeReserve([]byte(body), id)
	if err != nil {
		t.Fatal(err)
	}
	want := onced.ReserveRequest{ID: id, Fingerprint: "\x00\"\\/😀é", Owner: "o-1", Lease: 100 * time.Millisecond,
		Retention: onced.MaxRetention, Tombstone: 90 * time.Minute, OnLapse: onced.Retry, Wait: time.Minute, Takeover: onced.MaxToken}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
	again, err := DecodeReserve(EncodeReserve(got), id)
	if diff := cmp.Diff(got, again); err != nil || diff != "" {
		t.Errorf("round trip: %v\n%s", err, diff)
	}
}

func TestMinimalReserve(t *testing.T) {
	got, err := DecodeReserve([]byte(`{"fingerprint":""}`), id)
	if diff := cmp.Diff(onced.ReserveRequest{ID: id}, got); err != nil || diff != "" {
		t.Errorf("%v\n%s", err, diff)
	}
	if body := string(EncodeReserve(got)); body != `{"fingerprint":""}` {
		t.Errorf("got %s", body)
	}
}

func TestInvalidComplete(t *testing.T) {
	decode := func(data []byte) error { _, err := DecodeComplete(data, id); return err }
	with := func(response string) string { return `{"token":1,"response":` + response + `}` }
	checkInvalid(t, decode, []invalidBody{
		{"no token", `{"response":{"status":200}}`, `token is missing`},
		{"token zero", `{"token":0,"response":{"status":200}}`, `the field "token" is invalid: expected an integer from 1 to 2^53-1`},
		{"token fraction", `{"token":1.0,"response":{"status":200}}`, `the field "token" is invalid: expected an integer from 1 to 2^53-1`},
		{"token minus zero", `{"token":-0,"outcome":"unknown"}`, `the field "token" is invalid: expected an integer from 1 to 2^53-1`},
		{"neither", `{"token":1}`, `either "response" or "outcome"`},
		{"both", `{"token":1,"outcome":"unknown","response":{"status":200}}`, "not both"},
		{"other outcome", `{"token":1,"outcome":"completed"}`, `expected "unknown"`},
		{"response null", with(`null`), `"response"`},
		{"no status", with(`{}`), `the response has status 0`},
		{"status text", with(`{"status":"200"}`), `the field "response/status" cannot be a string`},
		{"status low", with(`{"status":99}`), `the response has status 99`},
		{"status high", with(`{"status":600}`), `the response has status 600`},
		{"two bodies", with(`{"status":200,"body":"","body_base64":""}`), `the response can have only one of "body", "body_base64", and "body_omitted"`},
		{"body and omitted", with(`{"status":200,"body":"x","body_omitted":true}`), `"body_omitted"`},
		{"empty body and omitted", with(`{"status":200,"body":"","body_omitted":true}`), `"body_omitted"`},
		{"reference alone", with(`{"status":200,"reference":"s3://x"}`), `"reference"`},
		{"reference long", with(`{"status":200,"body_omitted":true,"reference":"` + strings.Repeat("r", 2049) + `"}`), `the "reference" is 2049 bytes long`},
		{"body object", with(`{"status":200,"body":{}}`), `the field "response/body" cannot be an object`},
		{"base64 url alphabet", with(`{"status":200,"body_base64":"_-8="}`), `the field "response/body_base64" is invalid: illegal base64 data at input byte 0`},
		{"base64 unpadded", with(`{"status":200,"body_base64":"YQ"}`), `the field "response/body_base64" is invalid: illegal base64 data at input byte 0`},
		{"base64 line break", with(`{"status":200,"body_base64":"YWJj\nYWJj"}`), `the field "response/body_base64" is invalid: illegal character '\n' at offset 4`},
		{"headers object", with(`{"status":200,"headers":{}}`), `the field "response/headers" cannot be an object`},
		{"header string", with(`{"status":200,"headers":["A: b"]}`), `the field "response/headers/0" cannot be a string`},
		{"header alone", with(`{"status":200,"headers":[["A"]]}`), `the field "response/headers/0" is invalid: expected ["Name", "value"]`},
		{"header of four", with(`{"status":200,"headers":[["A","","base64","d"]]}`), `the field "response/headers/0" is invalid: expected ["Name", "value"]`},
		{"header of another encoding", with(`{"status":200,"headers":[["A","b","hex"]]}`), `the field "response/headers/0" is invalid: expected ["Name", "value"]`},
		{"header value number", with(`{"status":200,"headers":[["A","b"],["C",1]]}`), `the field "response/headers/1/1" cannot be a number`},
		{"header name empty", with(`{"status":200,"headers":[["","b"]]}`), `the field "response/headers/0" is invalid: expected a valid header name, and a value without control characters`},
		{"header name blank", with(`{"status":200,"headers":[["A b","c"]]}`), `the field "response/headers/0" is invalid: expected a valid header name, and a value without control characters`},
		{"header name colon", with(`{"status":200,"headers":[[":status","c"]]}`), `the field "response/headers/0" is invalid: expected a valid header name, and a value without control characters`},
		{"header name newline", with(`{"status":200,"headers":[["A\nB","c"]]}`), `the field "response/headers/0" is invalid: expected a valid header name, and a value without control characters`},
		{"header name accent", with(`{"status":200,"headers":[["É","c"]]}`), `the field "response/headers/0" is invalid: expected a valid header name, and a value without control characters`},
		{"header value CRLF", with(`{"status":200,"headers":[["A","b\r\nC: d"]]}`), "control character"},
		{"header value NUL", with(`{"status":200,"headers":[["A","\u0000"]]}`), "control character"},
		{"header value DEL", with("{\"status\":200,\"headers\":[[\"A\",\"\x7f\"]]}"), "control character"},
		{"header value CRLF by base64", with(`{"status":200,"headers":[["A","DQo=","base64"]]}`), "control character"},
		{"unknown in response", with(`{"status":200,"boddy":""}`), `the field "response/boddy" is unknown`},
		{"other case in response", with(`{"Status":200}`), `the field "response/Status" is unknown`},
		{"retention short", `{"token":1,"outcome":"unknown","retention":"999ms"}`, `retention is 999ms`},
	})
}

func TestCompleteHeadersTooLarge(t *testing.T) {
	value := strings.Repeat("v", MaxHeaderBytes)
	_, err := DecodeComplete([]byte(`{"token":1,"response":{"status":200,"headers":[["A","`+value+`"]]}}`), id)
	if onced.CodeOf(err) != onced.CodeResponseTooLarge {
		t.Errorf("got %v, want response_too_large", err)
	}
}

// TestRequestsUseTheShorterBody verifies that a request contains a response as base64 if its text would be
// longer. JSON escapes can make text six times as long.
func TestRequestsUseTheShorterBody(t *testing.T) {
	for _, text := range []string{"plain", `{"a":"b","c":"d"}`, strings.Repeat("\x01", 99), "é\n", ""} {
		response := &onced.Response{Status: 200, Body: []byte(text)}
		limit := len(`{"token":1,"response":{"status":200,"headers":[],"body_base64":""}}`) + base64.StdEncoding.EncodedLen(len(text))
		complete := EncodeComplete(onced.CompleteRequest{ID: id, Token: 1, Response: response})
		if got, err := DecodeComplete(complete, id); err != nil || !got.Response.Equal(response) || len(complete) > limit {
			t.Errorf("%q: %s has %d bytes, want at most %d; %v", text, complete, len(complete), limit, err)
		}
		resolve := EncodeResolve(onced.ResolveRequest{ID: id, Response: response, Reason: "r"})
		if got, err := DecodeResolve(resolve, id); err != nil || !got.Response.Equal(response) {
			t.Errorf("%q: %s: %v", text, resolve, err)
		}
	}
}

func TestComplete(t *testing.T) {
	cases := map[string]onced.Response{
		"text":     {Status: 201, Headers: []onced.Header{{Name: "Content-Type", Value: "text/plain"}, {Name: "X", Value: ""}, {Name: "X", Value: "a\tb"}}, Body: []byte("héllo \u2028\x00\x1f\x7f<&>\r\n\t\"\\")},
		"binary":   {Status: 200, Body: []byte{0xff, 0, 0xfe}},
		"empty":    {Status: 204},
		"omitted":  {Status: 200, BodyOmitted: true},
		"by blob":  {Status: 200, BodyOmitted: true, Reference: "s3://bucket/é"},
		"latin-1":  {Status: 200, Headers: []onced.Header{{Name: "Content-Disposition", Value: "filename=\"\xe9\""}}},
		"replaced": {Status: 200, Body: []byte("\ufffd")},
	}
	for name, response := range cases {
		t.Run(name, func(t *testing.T) {
			want := onced.CompleteRequest{ID: id, Token: 7, Response: &response, Retention: time.Minute}
			body := EncodeComplete(want)
			if !json.Valid(body) {
				t.Fatalf("not JSON: %s", body)
			}
			got, err := DecodeComplete(body, id)
			if err != nil {
				t.Fatal(err)
			}
			if !got.Response.Equal(&response) {
				t.Errorf("got %+v, want %+v", got.Response, response)
			}
			if got.Token != 7 || got.Retention != time.Minute || got.ID != id {
				t.Errorf("got %+v", got)
			}
		})
	}
}

func TestDecodedRequestsDoNotShareMemory(t *testing.T) {
	body := []byte(`{"token":1,"response":{"status":200,"headers":[["A","bc"]],"body":"body"}}`)
	complete, err := DecodeComplete(body, id)
	renewBody := []byte(`{"token":1,"checkpoint":[1,2]}`)
	renew, err2 := DecodeRenew(renewBody, id)
	if err != nil || err2 != nil {
		t.Fatal(err, err2)
	}
	clear(body)
	clear(renewBody)
	if string(complete.Response.Body) != "body" || complete.Response.Headers[0] != (onced.Header{Name: "A", Value: "bc"}) {
		t.Errorf("the response changed: %+v", complete.Response)
	}
	if string(renew.Checkpoint) != "[1,2]" {
		t.Errorf("the checkpoint changed: %s", renew.Checkpoint)
	}
}

func TestRelease(t *testing.T) {
	decode := func(data []byte) error { _, err := DecodeRelease(data, id); return err }
	checkInvalid(t, decode, []invalidBody{
		{"neither", `{}`, `either "token" or "owner"`},
		{"both", `{"token":1,"owner":"o"}`, "not both"},
		{"owner empty", `{"owner":""}`, `a release call requires either "token" or "owner", not both`},
		{"token text", `{"token":"1"}`, `the field "token" cannot be a string`},
		{"unknown", `{"token":1,"reason":"x"}`, `the field "reason" is unknown`},
	})
	for _, want := range []onced.ReleaseRequest{{ID: id, Token: 3}, {ID: id, Owner: "o"}} {
		got, err := DecodeRelease(EncodeRelease(want), id)
		if diff := cmp.Diff(want, got); err != nil || diff != "" {
			t.Errorf("%v\n%s", err, diff)
		}
	}
}

func TestRenew(t *testing.T) {
	decode := func(data []byte) error { _, err := DecodeRenew(data, id); return err }
	checkInvalid(t, decode, []invalidBody{
		{"no token", `{"lease":"1s"}`, `token is missing`},
		{"lease zero", `{"token":1,"lease":"0s"}`, `the field "lease" is invalid: the duration "0s" is not positive`},
		{"checkpoint long", `{"token":1,"checkpoint":"` + strings.Repeat("c", 4095) + `"}`, `checkpoint is 4097 bytes long`},
		{"checkpoint broken", `{"token":1,"checkpoint":{"a":}}`, `not valid JSON`},
		{"checkpoint no UTF-8", "{\"token\":1,\"checkpoint\":[\"\xff\"]}", `invalid UTF-8`},
		{"checkpoint repeated member", `{"token":1,"checkpoint":{"a":1,"a":2}}`, `duplicate object member name`},
		{"checkpoint too deep", `{"token":1,"checkpoint":` + strings.Repeat("[", 20000), `not valid JSON`},
	})
	deep := strings.Repeat("[", 2048) + strings.Repeat("]", 2048)
	for _, checkpoint := range []string{`null`, `0`, `-1.5E+3`, `{"a":[1.0,1e3]}`, `""`, `true`, deep} {
		got, err := DecodeRenew([]byte(`{"token":5,"lease":"2s","checkpoint": `+checkpoint+" }"), id)
		if err != nil {
			t.Errorf("%.40s: %v", checkpoint, err)
			continue
		}
		want := onced.RenewRequest{ID: id, Token: 5, Lease: 2 * time.Second, Checkpoint: []byte(checkpoint)}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Error(diff)
		}
		again, err := DecodeRenew(EncodeRenew(got), id)
		if err != nil || !bytes.Equal(again.Checkpoint, got.Checkpoint) {
			t.Errorf("round trip of %.40s: %.40s, %v", checkpoint, again.Checkpoint, err)
		}
	}
}

func TestResolve(t *testing.T) {
	decode := func(data []byte) error { _, err := DecodeResolve(data, id); return err }
	checkInvalid(t, decode, []invalidBody{
		{"no outcome", `{"reason":"x"}`, `the outcome is ""`},
		{"other outcome", `{"outcome":"done","reason":"x"}`, `the outcome is "done"`},
		{"no reason", `{"outcome":"released"}`, `the field "reason" is missing`},
		{"reason empty", `{"outcome":"released","reason":""}`, `the field "reason" is missing`},
		{"reason long", `{"outcome":"released","reason":"` + strings.Repeat("r", 1025) + `"}`, "reason is 1025 bytes long"},
		{"no response", `{"outcome":"completed","reason":"x"}`, `a "response" is required for the outcome "completed", and only for it`},
		{"response of a release", `{"outcome":"released","reason":"x","response":{"status":200}}`, `a "response" is required for the outcome "completed", and only for it`},
		{"force text", `{"outcome":"released","reason":"x","force":"true"}`, `the field "force" cannot be a string`},
	})
	for _, want := range []onced.ResolveRequest{
		{ID: id, Reason: "never sent", Force: true},
		{ID: id, Reason: "it is there", Response: &onced.Response{Status: 201, Body: []byte("x")}},
	} {
		got, err := DecodeResolve(EncodeResolve(want), id)
		if diff := cmp.Diff(want, got); err != nil || diff != "" {
			t.Errorf("%v\n%s", err, diff)
		}
	}
}

func TestFormatDuration(t *testing.T) {
	for d, want := range map[time.Duration]string{0: "0s", time.Second: "1s", 30 * time.Second: "30s", time.Minute: "1m", 90 * time.Second: "1m30s",
		10 * time.Minute: "10m", time.Hour: "1h", 24 * time.Hour: "24h", 100 * time.Hour: "100h", time.Hour + time.Second: "1h0m1s", 100 * time.Millisecond: "100ms"} {
		got := FormatDuration(d)
		if back, err := time.ParseDuration(got); got != want || err != nil || back != d {
			t.Errorf("FormatDuration(%d) = %q (%v, %v), want %q", d, got, back, err, want)
		}
	}
}

// TestNamedReserveIsNotFingerprinted verifies that decoding validates the input, but allocates nothing for each of its values.
func TestNamedReserveIsNotFingerprinted(t *testing.T) {
	const values = 1000
	r := onced.ReserveRequest{
		Steps: true, Timeout: time.Second,
		Subject:   &onced.Subject{Labels: map[string]string{"order": "7"}, OncePer: onced.Guard{Label: "order"}}, // named after the operation
		Operation: &onced.Call{Name: "checkout", Account: "a", Input: "[" + strings.Repeat(`"item",`, values) + "1]"},
	}
	data := EncodeReserve(r)
	got := testing.AllocsPerRun(10, func() {
		if _, err := DecodeReserve(data, id); err != nil {
			t.Fatal(err)
		}
	})
	if got >= values {
		t.Errorf("%.0f allocations, expected fewer than %d", got, values)
	}
	r.Operation.Input = "["
	if _, err := DecodeReserve(EncodeReserve(r), id); err == nil || !strings.Contains(err.Error(), "the input is not valid JSON") {
		t.Errorf("an invalid input: %v", err)
	}
}
