package httpapi

import (
	"context"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/internal/intake"
	"github.com/onced/onced/lab/testenv"
)

// slowKeeper waits before an operator's change, like a node that first reads the record from its leader.
type slowKeeper struct{ *fsmtest.Keeper }

func (k slowKeeper) Forget(ctx context.Context, r onced.ForgetRequest) error {
	time.Sleep(time.Millisecond)
	return k.Keeper.Forget(ctx, r)
}

func (k slowKeeper) Resolve(ctx context.Context, r onced.ResolveRequest) (onced.Record, error) {
	time.Sleep(time.Millisecond)
	return k.Keeper.Resolve(ctx, r)
}

func (k slowKeeper) Allow(ctx context.Context, r onced.AllowRequest) (onced.Record, error) {
	time.Sleep(time.Millisecond)
	return k.Keeper.Allow(ctx, r)
}

// withPause returns the context of a request that arrives now, directly after a pause if paused is set.
func withPause(ctx context.Context, paused bool) context.Context {
	now := time.Now()
	return context.WithValue(ctx, pauseKey{}, intake.PauseDetector(func(read time.Time) bool { return paused && read.Equal(now) }))
}

// abandon serves a request whose client has hung up.
func (l *life) abandon(paused bool, method, path, body string) {
	ctx, hangUp := context.WithCancel(withPause(l.t.Context(), paused))
	hangUp()
	l.handler.ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, method, path, strings.NewReader(body)))
}

func TestServerDetectsPauses(t *testing.T) {
	server := NewServer(ServerConfig{})
	defer server.Shutdown(t.Context())
	if _, ok := server.BaseContext(nil).Value(pauseKey{}).(intake.PauseDetector); !ok {
		t.Error("requests have no detector")
	}
}

func TestPauseLeavesWaitingClientAlone(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		l := &life{t: t, handler: New(config(slowKeeper{fsmtest.NewKeeper(func() onced.Instant { return at })}))}
		l.call("POST", "/v1/keys/k/reserve", `{"fingerprint":""}`, 201, nil)
		request := httptest.NewRequestWithContext(withPause(t.Context(), true), "DELETE", "/v1/keys/k?force=true&reason=r", nil)
		l.handler.ServeHTTP(httptest.NewRecorder(), request)
		l.call("GET", "/v1/keys/k", "", 404, nil)
	})
}

func TestAbandonedCalls(t *testing.T) {
	const (
		released = `"outcome":"released","reason":"r","force":true`
		response = `"response":{"status":201}`
	)
	for _, c := range []struct {
		method, path, body string
		dropped            bool // after a pause
	}{
		{"DELETE", "?force=true&reason=r", "", true},
		{"POST", "/resolve", `{` + released + `}`, true},
		{"POST", "/allow", `{"reason":"r"}`, true},
		{"POST", "/resolve", `{"token":1,` + released + `}`, false},
		{"POST", "/allow", `{"token":1,"reason":"r"}`, false},
		{"POST", "/resolve", `{"outcome":"completed","reason":"r","force":true,` + response + `}`, false},
		{"POST", "/complete", `{"token":1,` + response + `}`, false},
		{"POST", "/release", `{"token":1}`, false},
		{"POST", "/release", `{"owner":"o"}`, false},
	} {
		testenv.InVirtualTime(t, func(t *testing.T) {
			for _, paused := range []bool{true, false} {
				l := &life{t: t, handler: New(config(slowKeeper{fsmtest.NewKeeper(func() onced.Instant { return at })}))}
				l.call("POST", "/v1/keys/k/reserve", `{"owner":"o",`+guardedBody("7")[1:], 201, nil)
				if c.path == "/allow" {
					l.call("POST", "/v1/keys/k/complete", `{"token":1,`+response+`}`, 200, nil)
				}
				record := func() string {
					w := httptest.NewRecorder()
					l.handler.ServeHTTP(w, httptest.NewRequest("GET", "/v1/keys/k", nil))
					return w.Body.String()
				}
				before := record()
				l.abandon(paused, c.method, "/v1/keys/k"+c.path, c.body)
				if got, want := record() == before, c.dropped && paused; got != want {
					t.Errorf("%+v: with paused = %t, dropped is %t, want %t", c, paused, got, want)
				}
			}
		})
	}
}
