package client_test

import (
	"context"
	"errors"
	"io"
	"log"
	"net/http"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/lab/memnet"
	"github.com/onced/onced/lab/testenv"
)

// unstoring is a Keeper that cannot store outcomes.
type unstoring struct{ onced.Keeper }

func (unstoring) Complete(context.Context, onced.CompleteRequest) (onced.Record, error) {
	return onced.Record{}, errors.New("the cluster is down")
}

// recovering hides a panic of next, and writes a last event instead.
func recovering(next http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		defer func() {
			if recover() != nil {
				_, _ = io.WriteString(w, "event: error\n\n")
			}
		}()
		next.ServeHTTP(w, r)
	}
}

// TestBrokenEventStreams checks that a stream without a stored end never looks complete, even if panics are recovered.
func TestBrokenEventStreams(t *testing.T) {
	fails := func(http.ResponseWriter, *http.Request) { panic("the stream failed") }
	for _, c := range []struct {
		name    string
		rest    http.HandlerFunc
		timeout time.Duration
		down    bool
	}{
		{name: "panic", rest: fails},
		{name: "recovered panic", rest: recovering(http.HandlerFunc(fails))},
		{name: "timeout", rest: func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }, timeout: time.Millisecond},
		{name: "not stored", rest: func(http.ResponseWriter, *http.Request) {}, down: true},
	} {
		for _, protocol := range []string{"HTTP1", "HTTP2"} {
			t.Run(c.name+" "+protocol, func(t *testing.T) {
				testenv.InVirtualTime(t, func(t *testing.T) {
					var keeper onced.Keeper = newKeeper()
					handler := &charge{then: func(w http.ResponseWriter, r *http.Request) {
						w.Header().Set("Content-Type", "text/event-stream; charset=utf-8")
						_, _ = io.WriteString(w, "data: 1\n\n")
						c.rest(w, r)
					}}
					want := onced.StateUnknown
					if c.down {
						keeper, want = unstoring{keeper}, onced.StateInProgress
					}
					ended := make(chan struct{})
					h := recovering(protect(keeper, handler, func(o *client.Options) {
						if o.Timeout = c.timeout; c.down {
							o.CallTimeout, o.RecordFor = 200*time.Millisecond, time.Millisecond
						}
					}))
					listener, protocols := memnet.Listen(), new(http.Protocols)
					protocols.SetHTTP1(protocol == "HTTP1")
					protocols.SetUnencryptedHTTP2(protocol == "HTTP2")
					server := &http.Server{Protocols: protocols, ErrorLog: log.New(io.Discard, "", 0)}
					server.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
						defer close(ended)
						h(w, r)
					})
					go server.Serve(listener)
					defer server.Close()

					r, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://service", nil)
					r.Header = chargeRequest(t.Context(), "k", "").Header
					response, err := (&http.Transport{DialContext: listener.Dial, Protocols: protocols}).RoundTrip(r)
					if err == nil {
						_, err = io.ReadAll(response.Body)
						response.Body.Close()
					}
					<-ended
					record, _ := keeper.Get(t.Context(), onced.GetRequest{ID: keyOf("k")})
					if err == nil || record.State != want || handler.runs.Load() != 1 {
						t.Errorf("the stream ends with the error %v, and the record is %s after %d runs", err, record.State, handler.runs.Load())
					}
				})
			})
		}
	}
}
