package frontend

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/lab/testenv"
)

// TestHandler makes the calls of the benchmark.
func TestHandler(t *testing.T) {
	s := httptest.NewServer(Handler(NewMemory(), time.Millisecond))
	defer s.Close()
	for _, tc := range []struct {
		call, body, key string
		status          int
		want            string
	}{
		{"POST /v1/keys/a/reserve", `{"fingerprint":"f"}`, "", 201, `"token":1`},
		{"POST /v1/keys/a/reserve", `{"fingerprint":"f"}`, "", 409, `"request_in_progress"`},
		{"POST /v1/keys/a/reserve", `{"fingerprint":"g"}`, "", 409, `"idempotency_conflict"`},
		{"POST /v1/keys/a/complete", `{"token":2,"response":{"body":"x"}}`, "", 409, `"stale_token"`},
		{"POST /v1/keys/a/complete", `{"token":1,"response":{"body":"x\ny"}}`, "", 200, `"token":1`},
		{"POST /v1/keys/a/reserve", `{"fingerprint":"f"}`, "", 200, `"replayed":true,"key":"a","response":{"body":"x\ny"}`},
		{"POST /v1/keys/a/reserve", `{"fingerprint":"g"}`, "", 409, `"idempotency_conflict"`},
		{"POST /v1/batch", `{"operations":[{"op":"reserve","key":"b","fingerprint":"f"},{"op":"reserve","key":"a","fingerprint":"f"}]}`, "", 200, `{"results":[{"status":201,"outcome":"reserved"`},
		{"POST /charge", `{"amount":1}`, "e", 201, `{"charge":"ch_000001"}`},
		{"POST /charge", `{"amount":1}`, "e", 201, `{"charge":"ch_000001"}`},
		{"POST /charge", `{"amount":2}`, "e", 409, `"idempotency_conflict"`},
		{"POST /charge", `{"amount":1}`, "", 400, `Idempotency-Key`},
		{"POST /v1/keys/a/reserve", `{`, "", 400, `reading the body`},
		{"GET /charges", "", "", 200, `{"charges":1,"keys":1}`},
		{"GET /leader", "", "", 200, `{"member":-1}`},
	} {
		method, path, _ := strings.Cut(tc.call, " ")
		r, err := http.NewRequest(method, s.URL+path, strings.NewReader(tc.body))
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Idempotency-Key", tc.key)
		response, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(response.Body)
		if err != nil || response.StatusCode != tc.status || !strings.Contains(string(body), tc.want) {
			t.Errorf("%s %s: got %d %s, want %d %s", tc.call, tc.body, response.StatusCode, body, tc.status, tc.want)
		}
	}
}

// TestRetention verifies that the retention of a reserve reaches the store.
func TestRetention(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		handler := Handler(NewMemory(), 0)
		for _, want := range []int{201, 409, 201} {
			w := httptest.NewRecorder()
			handler.ServeHTTP(w, httptest.NewRequest("POST", "/v1/keys/a/reserve", strings.NewReader(`{"fingerprint":"f","retention":"5000ms"}`)))
			if w.Code != want {
				t.Errorf("got %d %s, want %d", w.Code, w.Body, want)
			}
			time.Sleep(4 * time.Second)
		}
	})
}
