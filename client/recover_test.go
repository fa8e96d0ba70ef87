package client_test

import (
	"io"
	"net/http"
	"testing"
)

// TestRecoveredPanic has middleware between onced and the handler that turns a panic into a response.
func TestRecoveredPanic(t *testing.T) {
	for _, c := range []struct {
		name         string
		before       string // what the handler writes before it panics
		status       int
		outcome      string
		first, again int
		runs         int64
	}{
		{"a status that frees the key", "", 429, "", 504, 409, 1},
		{"a redirect", "", 307, "", 504, 409, 1},
		{"a success", "", 200, "", 504, 409, 1},
		{"a redirect to an error page", "", 303, "", 504, 409, 1},
		{"a reported success", "", 200, "executed", 200, 200, 1},
		{"a conflict", "", 409, "", 504, 409, 1},
		{"a result", "", 402, "", 402, 402, 1},
		{"a reported outcome", "", 429, "not-executed", 429, 429, 2},
		{"half of a response", `{"charge":`, 500, "", 504, 409, 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			handler := &charge{then: func(w http.ResponseWriter, _ *http.Request) {
				defer func() {
					recover()
					if c.outcome != "" {
						w.Header().Set("Onced-Outcome", c.outcome)
					}
					http.Error(w, "failed", c.status)
				}()
				if c.before != "" {
					io.WriteString(w, c.before)
				}
				panic("after the charge")
			}}
			h := protect(newKeeper(), handler)
			first, again := do(h, chargeRequest(t.Context(), "k", "{}")), do(h, chargeRequest(t.Context(), "k", "{}"))
			if runs := handler.runs.Load(); first.Code != c.first || again.Code != c.again || runs != c.runs {
				t.Errorf("got %d, %d, and %d runs; want %d, %d, and %d", first.Code, again.Code, runs, c.first, c.again, c.runs)
			}
		})
	}
}

// TestWriterHasCloseNotify uses the writer as c.Stream does in Gin 1.12 and earlier.
func TestWriterHasCloseNotify(t *testing.T) {
	h := protect(newKeeper(), &charge{then: func(w http.ResponseWriter, _ *http.Request) {
		select {
		case <-w.(interface{ CloseNotify() <-chan bool }).CloseNotify():
		default:
			io.WriteString(w, "ch_1")
		}
	}})
	expect(t, h, 200, "ch_1")
	expect(t, h, 200, "ch_1")
}
