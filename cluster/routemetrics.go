package cluster

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/onced/onced/fsm"
)

// routeCollector exports the gaps and the refused routes of the whole cluster.
type routeCollector struct{ read func() fsm.Meta }

var (
	gapOpen = prometheus.NewDesc("onced_gap_open",
		"1 while the cluster or a route has a gap, in which operations may have run that the cluster has no record of.", nil, nil)
	refusedRoutes = prometheus.NewDesc("onced_refused_routes",
		"Routes whose settings would hide live keys. The label says what is refused: requests or reload.", []string{"refused"}, nil)
	unguardedRoutes = prometheus.NewDesc("onced_unguarded_routes",
		"Routes that some gateways have run without their guard for 15 minutes.", nil, nil)
)

func (routeCollector) Describe(descs chan<- *prometheus.Desc) {
	descs <- gapOpen
	descs <- refusedRoutes
	descs <- unguardedRoutes
}

func (c routeCollector) Collect(metrics chan<- prometheus.Metric) {
	l := c.read().RouteList()
	var requests, reloads float64
	for i := range l.Routes {
		switch s := &l.Routes[i]; {
		case !l.Requested(s):
		case s.InUse:
			requests++
		default:
			reloads++
		}
	}
	metrics <- prometheus.MustNewConstMetric(gapOpen, prometheus.GaugeValue, float64(toInt(l.Gap.Cause != "" || len(l.InGap()) > 0)))
	metrics <- prometheus.MustNewConstMetric(refusedRoutes, prometheus.GaugeValue, requests, "requests")
	metrics <- prometheus.MustNewConstMetric(refusedRoutes, prometheus.GaugeValue, reloads, "reload")
	metrics <- prometheus.MustNewConstMetric(unguardedRoutes, prometheus.GaugeValue, float64(len(l.Unguarded())))
}
