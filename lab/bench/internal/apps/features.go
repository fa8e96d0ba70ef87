package apps

import (
	"fmt"
	"slices"

	"github.com/onced/onced/internal/harness"
)

// Feature is something that onced does, and the work with which its CPU time is compared.
type Feature struct {
	Name, Peer string
	Target     float64 // the highest ratio that the project accepts, or 0
	subject    side
	peer       side
	// versusBaseline means that the peer is the subject itself, in the baseline's version.
	versusBaseline bool
	isNew          bool // 1.3.0 lacks it
}

// Sizes of bodies, in bytes.
const (
	smallResponse = 300
	smallOrder    = 2_000
	largeOrder    = 50_000
	largeResponse = 100_000
	largeReplay   = 200_000
)

// Features lists all comparisons.
func Features() []Feature {
	return slices.Concat(proxyFeatures(), gatewayFeatures(), apiFeatures(), middlewareFeatures(), onceFeatures())
}

// proxyFeatures compare a gateway's own CPU time with that of httputil.ReverseProxy.
func proxyFeatures() []Feature {
	compare := func(name string, target float64, s side) Feature {
		subject, peer := s, s
		subject.front, peer.front = gateway, goProxy
		subject.frontOnly = true
		return Feature{Name: "gateway: " + name, Peer: "Go's proxy", Target: target, subject: subject, peer: peer}
	}
	return []Feature{
		compare("unprotected GET of 1 KB", 1.3, side{call: page("GET", 0, 1_000)}),
		compare("unprotected DELETE", 1.3, side{call: page("DELETE", 0, 0)}),
		compare("unprotected GET of 1 KB, 256 callers", 0, side{call: page("GET", 0, 1_000), callers: 256}),
		compare("unprotected GET of 200 KB", 0, side{call: page("GET", 0, largeReplay)}),
		compare("unprotected POST of 50 KB", 0, side{call: page("POST", largeOrder, smallResponse)}),
		compare("new key, without the nodes' time", 0, side{}),
	}
}

// gatewayFeatures compare the CPU time of a gateway and its nodes with that for the simplest protected request.
func gatewayFeatures() []Feature {
	compare := func(name string, s side) Feature {
		s.front = gateway
		return Feature{Name: "gateway: " + name, Peer: "A small new key", subject: s, peer: side{front: gateway}}
	}
	type options = harness.Settings
	order := options{"order": "path:order"}
	pays := options{"order": "path:order", "lookup": "GET /orders/{order}/payment"}

	large := compare("new key, response of 100 KB", side{response: largeResponse})
	large.Target = 3
	replay := compare("replay of 200 KB", side{response: largeReplay, replays: true})
	replay.Peer, replay.Target, replay.versusBaseline = "The baseline", 0.55, true
	private := compare("private service", side{isPrivate: true})
	private.isNew = true
	return []Feature{
		large,
		compare("new key, request of 50 KB", side{order: largeOrder}),
		compare("replay of 300 bytes", side{replays: true}),
		replay,
		compare("once_per", side{route: options{"labels": order, "once_per": "order"}}),
		compare("one_at_a_time", side{route: options{"labels": order, "one_at_a_time": "order"}}),
		compare("pays", side{route: options{"pays": pays}}),
		compare("pays, lookup, and tombstone", side{route: options{"pays": pays, "lookup": "GET /keys/{key}", "tombstone": "180d"}}),
		compare("authorize", side{route: options{"authorize": "GET /whoami"}}),
		compare("mode: observe", side{route: options{"mode": "observe"}}),
		compare("reuse_connections", side{route: options{"reuse_connections": true}}),
		compare("HTTPS service", side{usesTLS: true}),
		private,
	}
}

// apiFeatures compare the CPU time of the nodes for calls of the HTTP API and of the Redis port.
func apiFeatures() []Feature {
	api := func(c call) side { return side{front: nodes, call: c} }
	get := api(read("/v1/keys/{key}", smallResponse))
	features := []Feature{
		{Name: "API: new key, response of 100 KB", Peer: "300 bytes", subject: api(pair(largeResponse)), peer: api(pair(smallResponse))},
		{Name: "API: get, response of 200 KB", Peer: "A small get", subject: api(read("/v1/keys/{key}", largeReplay)), peer: get},
		{Name: "API: history", Peer: "A small get", subject: api(read("/v1/keys/{key}/history", smallResponse)), peer: get},
		{Name: "API: search", Peer: "A small get", subject: api(read("/v1/search?id={key}", smallResponse)), peer: get},
		{Name: "API: list of 100 keys", Peer: "A small get", subject: api(read("/v1/keys?limit=100", smallResponse)), peer: get},
	}
	for _, bytes := range []int{smallResponse, largeResponse} {
		for _, command := range []string{"SET", "GET"} {
			features = append(features, Feature{
				Name: fmt.Sprintf("Redis port: %s, %s", command, size(bytes)), Peer: "Redis without a disk",
				subject: side{front: redisPort, call: redisCall(command, bytes)},
				peer:    side{front: redisServer, call: redisCall(command, bytes)},
			})
		}
	}
	return features
}

// middlewareFeatures compare an application's CPU time with onced, and with Redis and a hash of the body.
func middlewareFeatures() (features []Feature) {
	targets := map[string]float64{"express": 3, "fastapi": 4}
	for _, app := range []string{"express", "hono", "handler", "fastapi", "flask", goApp} {
		for _, order := range []int{smallOrder, largeOrder} {
			f := Feature{
				Name: fmt.Sprintf("middleware: %s, %s", app, size(order)), Peer: "Redis and a hash",
				subject: side{app: app, protection: byOnced, order: order},
				peer:    side{app: app, protection: byRedis, order: order},
			}
			if app == "hono" || app == "handler" {
				f.Peer, f.peer.app, f.isNew = "The same in Express", "express", true
				f.peer.protection = byOnced
			}
			if order == largeOrder {
				f.Target = targets[app]
			}
			features = append(features, f)
		}
	}
	return features
}

// onceFeatures compare a worker's CPU time with a client, and with its own calls of the API. The order is both the request
// and the result.
func onceFeatures() (features []Feature) {
	targets := map[string]float64{nodeWorker: 2.5, pythonWorker: 3}
	for _, app := range []string{nodeWorker, pythonWorker, goApp, javaWorker} {
		compare := func(name string, p protection, order int) Feature {
			return Feature{
				Name: fmt.Sprintf("%s: %s, %s", name, app, size(order)), Peer: "Plain calls",
				subject: side{app: app, protection: p, items: order, callers: workerCallers},
				peer:    side{app: app, protection: byPlainCalls, items: order, callers: workerCallers},
			}
		}
		large := compare("once", byOnce, largeOrder)
		large.Target = targets[app]
		features = append(features, compare("once", byOnce, smallResponse), large)
		if app != javaWorker {
			features = append(features,
				compare("named operation with a step", byOperation, smallResponse),
				compare("named operation with a step", byOperation, largeOrder))
		}
	}
	return features
}

func size(bytes int) string {
	if bytes < 1000 {
		return fmt.Sprintf("%d bytes", bytes)
	}
	return fmt.Sprintf("%d KB", bytes/1000)
}
