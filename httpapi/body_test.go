package httpapi

import (
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/lab/testenv"
)

// TestLargeBodiesTakeTurns verifies that a large body waits while another one is decoded, and that a small one does not.
func TestLargeBodiesTakeTurns(t *testing.T) {
	for _, path := range []string{"/v1/batch", "/v1/keys/k/complete", "/v1/keys/k/resolve", "/v1/keys/k/answer"} {
		testenv.InVirtualTime(t, func(t *testing.T) {
			k := fsmtest.NewKeeper(func() onced.Instant { return at })
			a := &api{Config: config(k).withDefaults(), decoding: make(chan struct{}, 1)}
			handler, responses := a.handler(), make(chan string, 2)
			post := func(field string, length int) {
				w, body := httptest.NewRecorder(), `{"`+field+`":1}`
				handler.ServeHTTP(w, httptest.NewRequest("POST", path, strings.NewReader(body+strings.Repeat(" ", length-len(body)))))
				responses <- w.Body.String()
			}
			want := func(field string) {
				t.Helper()
				synctest.Wait()
				if len(responses) != 1 {
					t.Errorf("%s: %d calls have ended, want only the %s one", path, len(responses), field)
				} else if got := <-responses; !strings.Contains(got, field+`\" is unknown`) {
					t.Errorf("%s: got %s, want the response to the %s call", path, got, field)
				}
			}
			a.decoding <- struct{}{}
			go post("big", largeBody+1)
			go post("small", largeBody)
			want("small")
			<-a.decoding
			want("big")
			if len(a.decoding) != 0 {
				t.Errorf("%s: an invalid body has kept its turn", path)
			}
		})
	}
}
