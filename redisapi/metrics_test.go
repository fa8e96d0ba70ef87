package redisapi

import (
	"context"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/metrics"
	"github.com/onced/onced/internal/redistable"
)

// undecided is a table whose writes have an unknown outcome.
type undecided struct{ redistable.Values }

func (undecided) WriteValues(context.Context, redistable.WriteValuesRequest) ([]redistable.ValueResult, error) {
	return nil, onced.Problemf(onced.CodeOutcomeUnknown, "the leader was lost")
}

func TestMetrics(t *testing.T) {
	m := metrics.New(metrics.Options{Registry: prometheus.NewRegistry()})
	_, addr := start(t, Config{Values: undecided{newKeeper()}, Metrics: m})
	c := dial(t, "tcp", addr)
	c.send(encode("PING") + encode("GET", "k") + encode("GET", "k") + encode("GET") + encode("SET", "k", "v") + encode("DEL", "k"))
	for range 4 {
		c.reply()
	}
	c.expectClosed()
	w := httptest.NewRecorder()
	m.Handler().ServeHTTP(w, httptest.NewRequest("GET", "/metrics", nil))
	for _, want := range []string{`"ping",outcome="ok"} 1`, `"get",outcome="ok"} 2`, `"get",outcome="ERR"} 1`, `"set",outcome="unknown"} 1`, `"del",outcome="unknown"} 1`} {
		if want = "onced_redis_commands_total{command=" + want + "\n"; !strings.Contains(w.Body.String(), want) {
			t.Errorf("%s is missing in\n%s", want, w.Body)
		}
	}
}
