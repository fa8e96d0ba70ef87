package gateway

import (
	"net/http"
	"strings"

	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/internal/reports"
)

// noteUnmatched counts a request that matches no route, if its client expects protection. It logs the first one of each
// kind.
func (g *Gateway) noteUnmatched(r *http.Request, cfg *activeConfig) {
	if routes.NeverProtected(strings.ToUpper(r.Method)) || !cfg.HasKey(r.Header) {
		return
	}
	request, first := g.counts.paths.Name(r.Method, r.URL.EscapedPath())
	g.counts.add(reports.Report{Unmatched: []reports.UnmatchedCount{{Request: request, Count: 1}}})
	if first {
		g.Logger.Warn("gateway: a request has an Idempotency-Key, but matches no route, so its retries run again; add a route, with key: off if that is intended",
			"request", request)
	}
}
