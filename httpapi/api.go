package httpapi

import (
	"cmp"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/gorilla/mux"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/intake"
	"github.com/onced/onced/internal/logs"
	"github.com/onced/onced/internal/metrics"
	"github.com/onced/onced/internal/redistable"
	"github.com/onced/onced/internal/reports"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/tokens"
	"github.com/onced/onced/internal/tracehook"
)

// Defaults of Config.
const (
	DefaultMaxRequestBytes  = 1 << 20
	DefaultMaxResponseBytes = 1 << 20
	DefaultRequestTimeout   = 10 * time.Second
)

// Table contains the interfaces through which calls reach the cluster's data. Only Keeper is required.
type Table struct {
	Keeper     onced.Keeper
	Internal   onced.Keeper         // for the internal records of gateways, without the tenants' limits; nil = Keeper
	Admin      Admin                // nil = no endpoints to change or back up the cluster
	Markers    redistable.Markers   // nil = no endpoints for them
	Searcher   admin.Searcher       // nil = no endpoint for it
	History    admin.History        // nil = no endpoints for it
	Lookups    onced.Lookups        // nil = no endpoints for them
	Guards     onced.Guards         // nil = no endpoint for it
	Checker    admin.Checker        // nil = no endpoint for it
	Remembered admin.Memory         // nil = no endpoints for them
	Eraser     onced.Eraser         // nil = no endpoints for it
	Transfer   admin.Transfer       // nil = no endpoints for imports and exports
	Routes     routelist.RouteTable // nil = no endpoints for routes and gaps
	Tokens     admin.APITokens      // nil = no endpoints for them
}

// Config configures the API. Keeper, Cluster, and Authenticator are required.
type Config struct {
	Table
	Cluster       Cluster
	Authenticator Authenticator
	Reporter      reports.Reporter // nil = no endpoint for reports
	Metrics       *metrics.Metrics // nil = none
	Tracer        tracehook.Tracer // nil = none
	Logger        *slog.Logger     // nil = none

	// Memory limits what calls hold. nil = no limit.
	Memory *intake.Node

	// RepeatFinding receives each refusal of a service, like logs.Findings.Repeat. It can be nil.
	RepeatFinding func(subject string, f admin.Finding)

	// MaxRequestBytes limits the body of a call that does not store a response.
	MaxRequestBytes int64
	// MaxResponseBytes limits the body of a stored response.
	MaxResponseBytes int64
	// ImportMaxKeys is each tenant's quota in an import; 0 = no limit.
	ImportMaxKeys int64
	// RequestTimeout limits the duration of a call, not counting the wait that the call requests.
	RequestTimeout time.Duration
}

func (c Config) withDefaults() Config {
	if c.Keeper == nil || c.Cluster == nil || c.Authenticator == nil {
		panic("httpapi: Config requires Keeper, Cluster, and Authenticator")
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if c.MaxRequestBytes == 0 {
		c.MaxRequestBytes = DefaultMaxRequestBytes
	}
	if c.MaxResponseBytes == 0 {
		c.MaxResponseBytes = DefaultMaxResponseBytes
	}
	if c.RequestTimeout == 0 {
		c.RequestTimeout = DefaultRequestTimeout
	}
	c.Memory = cmp.Or(c.Memory, new(intake.Node))
	if c.Internal == nil {
		c.Internal = c.Keeper
	}
	if c.Metrics != nil {
		c.Keeper = c.Metrics.Keeper(c.Keeper)
	}
	return c
}

type api struct {
	Config
	limits batchLimits
	source eventSource
	tables sync.Map // the results of confinedTable

	decoding chan struct{} // full while a large body is decoded

	auditLog   *logs.Audit
	flushAudit sync.Once // arranges the last flush of auditLog
}

// New returns the handler of the API.
func New(cfg Config) http.Handler {
	a := &api{Config: cfg.withDefaults(), limits: newBatchLimits(maxBatchKeys, maxBatchReplays), decoding: make(chan struct{}, 1)}
	return a.handler()
}

// keyPath is the path of a key. Some calls add a suffix, such as /reserve.
const keyPath = "/v1/keys/{key}"

const batchPath = "/v1/batch"

// routes returns the endpoints that require authentication, by path.
func (a *api) routes() map[string]methods {
	scope, listParams := []string{"scope"}, []string{"all_tenants", "scope", "state", "prefix", "exact", "digest", "limit", "cursor"}
	recordParams := []string{"unfinished", "unconfirmed", "released", "label", "label_value", "account"}
	read, use, settle := tokens.MayReadKeys, tokens.MayUseKeys, tokens.MaySettleKeys
	routes := map[string]methods{
		keyPath: {
			"GET":    {name: "get", keyed: true, right: read, params: []string{"scope", "wait", "stale"}, serve: (*call).get},
			"DELETE": {name: "forget", keyed: true, right: settle, params: []string{"scope", "force", "reason"}, serve: (*call).forget},
		},
		keyPath + "/reserve":  {"POST": {name: "reserve", keyed: true, right: use, params: scope, serve: (*call).reserve}},
		keyPath + "/complete": {"POST": {name: "complete", keyed: true, right: use, params: scope, serve: (*call).complete}},
		keyPath + "/release":  {"POST": {name: "release", keyed: true, right: use, params: scope, serve: (*call).release}},
		keyPath + "/renew":    {"POST": {name: "renew", keyed: true, right: use, params: scope, serve: (*call).renew}},
		keyPath + "/resolve":  {"POST": {name: "resolve", keyed: true, right: settle, params: scope, serve: (*call).resolve}},
		"/v1/keys":            {"GET": {name: "list", right: read, params: append(recordParams, listParams...), serve: (*call).list}},
		batchPath:             {"POST": {name: "batch", right: use, serve: (*call).batch}},
		"/v1/whoami":          {"GET": {name: "whoami", right: tokens.AnyRole, serve: (*call).whoami}},
		"/v1/cluster":         {"GET": {name: "cluster", right: tokens.MayReadStatus, serve: (*call).cluster}},
		"/v1/events":          {"GET": {name: "events", right: tokens.MayReadStatus, serve: (*call).events}},
	}
	if a.Admin != nil {
		routes["/v1/cluster/members"] = methods{"POST": {name: "member_add", right: tokens.MayChangeMembers, serve: (*call).addMember}}
		routes["/v1/cluster/members/{id}"] = methods{
			"DELETE": {name: "member_remove", right: tokens.MayChangeMembers, params: []string{"force", "reason"}, serve: (*call).removeMember},
		}
		routes["/v1/cluster/diagnosis"] = methods{"GET": {name: "diagnosis", right: tokens.MayDiagnose, serve: (*call).diagnosis}}
		routes["/debug/pprof/{name}"] = methods{"GET": profileEndpoint}
		routes["/v1/backup"] = methods{"GET": {name: "backup", right: tokens.MayBackUp, params: []string{"stale"}, serve: (*call).backup}}
		routes["/v1/cluster/comparison"] = methods{
			"GET": {name: "compare", right: tokens.MayCompare, params: []string{"cursor"}, serve: (*call).compare},
		}
		routes["/v1/cluster/incident"] = methods{"DELETE": {name: "incident_clear", right: tokens.MayCompare, serve: (*call).clearIncident}}
	}
	if a.Searcher != nil {
		routes["/v1/search"] = methods{
			"GET": {name: "search", right: read, params: []string{"id", "all_tenants", "scope", "limit", "cursor"}, serve: (*call).search},
		}
	}
	if a.Markers != nil {
		routes["/v1/redis/markers"] = methods{
			"GET":  {name: "marker_list", right: read, params: listParams, serve: (*call).listMarkers},
			"POST": {name: "marker_resolve", right: settle, serve: (*call).resolveMarker},
		}
	}
	if a.Transfer != nil {
		routes["/v1/import"] = methods{"POST": {name: "import", right: tokens.MayImport, serve: importsInTurn()}}
		routes["/v1/export"] = methods{"GET": {name: "export", right: tokens.MayExport, params: []string{"cursor"}, serve: (*call).export}}
	}
	if a.Lookups != nil {
		routes[keyPath+"/answer"] = methods{"POST": {name: "answer", keyed: true, right: use, params: scope, serve: (*call).answer}}
		routes["/v1/lookups"] = methods{"POST": {name: "questions", right: use, serve: (*call).questions}}
	}
	if a.Guards != nil {
		routes[keyPath+"/allow"] = methods{"POST": {name: "allow", keyed: true, right: settle, params: scope, serve: (*call).allow}}
	}
	if a.Checker != nil {
		routes[keyPath+"/check"] = methods{"POST": {name: "check", keyed: true, right: settle, params: scope, serve: (*call).check}}
	}
	if a.Remembered != nil {
		addRemembered(routes)
	}
	if a.Eraser != nil {
		addErasure(routes)
	}
	if a.Routes != nil {
		addRouteTable(routes)
	}
	if a.Tokens != nil {
		addTokens(routes)
	}
	if a.Reporter != nil {
		routes["/v1/reports"] = methods{"POST": {name: "report", right: use, serve: (*call).report}}
	}
	if a.History != nil {
		routes[keyPath+"/history"] = methods{"GET": {name: "history", keyed: true, right: read, params: scope, serve: (*call).history}}
		routes["/v1/decisions"] = methods{
			"GET": {name: "decisions", right: tokens.MayReadDecisions, params: []string{"id", "all_tenants", "limit", "cursor"}, serve: (*call).listDecisions},
		}
	}
	if a.Metrics != nil {
		right := tokens.MayReadMetrics
		if a.Metrics.ByTenant() {
			right = tokens.MayReadAllMetrics
		}
		routes["/metrics"] = methods{"GET": {name: "metrics", right: right, serve: (*call).metrics}}
	}
	return routes
}

func (a *api) handler() http.Handler {
	a.auditLog = logs.NewAudit(a.Logger)
	r := newRouter()
	calls := frequentCalls{keyed: map[string]http.Handler{}, others: r}
	for path, m := range a.routes() {
		if suffix, ok := strings.CutPrefix(path, keyPath); ok {
			calls.keyed[suffix] = a.route(m)
		} else if path == batchPath {
			calls.batch = a.route(m)
		} else {
			r.Handle(path, a.route(m))
		}
	}
	r.Handle("/openapi.yaml", page{"openapi", serveOpenAPI})
	addPages(r, a.Cluster.Ready)
	return a.observe(a.rejectOtherClusters(a.rejectUnsafe(calls)))
}

// frequentCalls finds the handlers for keys and batches. The router would try one regular expression after the other,
// and copy the request.
type frequentCalls struct {
	keyed         map[string]http.Handler // by the suffix of the path after the key
	batch, others http.Handler
}

// ServeHTTP implements http.Handler.
func (f frequentCalls) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch path := r.URL.EscapedPath(); {
	case path == batchPath:
		f.batch.ServeHTTP(w, r)
	case !strings.HasPrefix(path, "/v1/keys/"):
		f.others.ServeHTTP(w, r)
	default:
		if _, suffix := splitKeyPath(path); f.keyed[suffix] != nil {
			f.keyed[suffix].ServeHTTP(w, r)
		} else {
			notFound(w, r)
		}
	}
}

// newRouter returns a router that does not normalize paths.
func newRouter() *mux.Router {
	r := mux.NewRouter().UseEncodedPath().SkipClean(true)
	r.NotFoundHandler = http.HandlerFunc(notFound)
	return r
}
