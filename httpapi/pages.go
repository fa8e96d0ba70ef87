package httpapi

import (
	_ "embed"
	"log/slog"
	"net/http"
	"strconv"
	"time"

	"github.com/gorilla/mux"

	"github.com/onced/onced"
	"github.com/onced/onced/httpapi/explain"
	"github.com/onced/onced/internal/metrics"
	"github.com/onced/onced/internal/wire"
)

// NewStatusHandler returns a handler for a process that is not a node, such as a standalone gateway. It
// serves /healthz, /readyz, /metrics, and /problems/ without authentication. logger can be nil.
func NewStatusHandler(ready func() error, m *metrics.Metrics, logger *slog.Logger) http.Handler {
	if logger == nil {
		logger = slog.New(slog.DiscardHandler)
	}
	a := &api{Config: Config{Metrics: m, Logger: logger}}
	r := newRouter()
	r.Handle("/metrics", page{"metrics", m.Handler().ServeHTTP})
	addPages(r, ready)
	return a.observe(a.rejectUnsafe(r))
}

// addPages adds the paths that do not require authentication.
func addPages(r *mux.Router, ready func() error) {
	r.Handle("/healthz", page{"healthz", func(w http.ResponseWriter, _ *http.Request) {
		sendJSON(w, http.StatusOK, []byte(`{"status":"ok"}`))
	}})
	r.Handle("/readyz", page{"readyz", func(w http.ResponseWriter, _ *http.Request) {
		if err := ready(); err != nil {
			p := onced.Problemf(onced.CodeUnavailable, "not ready: %s", onced.AsProblem(err).Detail)
			p.RetryAfter = time.Second
			wire.WriteProblem(w, p, 0)
			return
		}
		sendJSON(w, http.StatusOK, []byte(`{"status":"ready"}`))
	}})
	r.Handle("/problems/", page{"problems", func(w http.ResponseWriter, r *http.Request) {
		explain.All(w, r, wire.ProblemPath)
	}})
	r.Handle("/problems/{code}", page{"problem", func(w http.ResponseWriter, r *http.Request) {
		code := onced.Code(mux.Vars(r)["code"])
		if !explain.One(w, r, wire.ProblemPath, code) {
			p := onced.Problemf(onced.CodeInvalidRequest, "the problem code %.60q is unknown; see %s", string(code), wire.ProblemPath)
			wire.WriteProblem(w, p, http.StatusNotFound)
		}
	}})
}

// page is a GET handler without authentication.
type page struct {
	name  string // for logs
	serve http.HandlerFunc
}

// ServeHTTP implements http.Handler.
func (p page) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	infoOf(w).page = p.name
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		methodNotAllowed(w, r, []string{http.MethodGet})
		return
	}
	p.serve(w, r)
}

//go:embed openapi.yaml
var openAPI []byte

func serveOpenAPI(w http.ResponseWriter, _ *http.Request) {
	h := w.Header()
	h.Set("Content-Type", "application/yaml")
	h.Set("Content-Length", strconv.Itoa(len(openAPI)))
	h.Set("Cache-Control", "max-age=3600")
	_, _ = w.Write(openAPI)
}
