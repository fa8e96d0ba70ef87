package cluster

import (
	"fmt"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
)

// registerMetrics registers the node's metrics. Their values are read when the registry is scraped.
func (n *Node) registerMetrics(registry prometheus.Registerer) error {
	c := n.counters
	for _, collector := range []prometheus.Collector{
		counter("onced_log_entries_total", "Log entries that this node has written as the leader.", &c.Entries),
		counter("onced_log_commands_total", "Commands in the log entries that this node has written as the leader.", &c.EntryCommands),
		counter("onced_log_bytes_total", "Size of the log entries that this node has written as the leader.", &c.EntryBytes),
		counter("onced_applied_entries_total", "Log entries that this node has applied since it started.", &n.applier.entries),
		counter("onced_applied_commands_total", "Commands that this node has applied since it started.", &n.applier.commands),
		counter("onced_forwarded_frames_total", "Batches of commands that this node has forwarded to the leader.", &c.Frames),
		counter("onced_forwarded_commands_total", "Commands that this node has forwarded to the leader.", &c.FrameCommands),
		counter("onced_overloaded_reserves_total", "New keys that this node refused because it was overloaded.", &c.RefusedReserves),
		counter("onced_overloaded_holders_total", "Commands of running operations that a full queue delayed.", &c.RefusedHolders),
		counter("onced_unknown_tries_total", "Commands that were repeated because their result was lost, usually with the leader.", &c.Unknown),
		counter("onced_undecided_calls_total", "Calls that failed with 503 because the cluster did not decide in time.", &c.GaveUp),
		counter("onced_cancelled_owners_total", "Reservations that this node has canceled because their reserve had failed with 503.", &c.Cancels),
		gauge("onced_pending_cancels", "Reservations that this node must still cancel because their reserve has failed with 503.", c.CancelsPending.Load),
		gauge("onced_leader", "1 if this node is the leader.", func() int { return toInt(n.servingTerm.Load() != 0) }),
		gauge("onced_ready", "1 if this node is ready.", func() int { return toInt(n.Ready() == nil) }),
		gauge("onced_feature_level", "The cluster's feature level.", func() int { return int(n.featureLevel()) }),
		gauge("onced_feature_level_supported", "The highest feature level that this node supports.", func() int { return int(n.cfg.maxLevel) }),
		gauge("onced_voters", "Members that can vote, whether they are running or not.", n.voterCount),
		gauge("onced_term", "Raft's current term.", func() uint64 { return n.localStatus().Term }),
		gauge("onced_applied_index", "Index of the last log entry in this node's table.", n.applier.index.load),
		gauge("onced_commit_index", "Index of the last log entry that this node knows to be committed.",
			func() uint64 { return n.localStatus().CommitIndex }),
		gauge("onced_last_snapshot_index", "Index of the last log entry in the newest snapshot.", n.dir.Snapshots().LastIndex),
		gauge("onced_catch_up_remaining_bytes", "Size of the table and the log that a member that is catching up still needs from the leader.", n.laggards.RemainingBytes),
		counter("onced_catch_up_abandoned_total", "Times that this node has given up on a member that was catching up.", &n.laggards.Abandoned),
		gauge("onced_waiting_duplicates", "Calls that are waiting for a running operation.", n.watchers.Len),
		gauge("onced_table_disk_bytes", "Size of the key table on disk.",
			func() float64 { return float64(n.table.Metrics().DiskBytes) }),
		gauge("onced_table_memory_bytes", "Size of the part of the key table that is not on disk yet.",
			func() float64 { return float64(n.table.Metrics().MemtableBytes) }),
		gauge("onced_disk_free_bytes", "Free space on the disk of the data directory.",
			func() float64 { return float64(n.diskSpace().Free) }),
		gauge("onced_disk_floor_bytes", "Free space below which this node leaves the work to nodes that have room.",
			func() float64 { return float64(n.diskSpace().Min) }),
		gauge("onced_cluster_time_seconds", "The cluster's time, in seconds since the Unix epoch. It advances only while there is a leader.",
			func() float64 { return float64(n.table.Meta().Clock) / 1000 }),
		gauge("onced_unconfirmed_orders", "Paid orders whose handler was interrupted.", func() int { return n.localStatus().UnconfirmedOrders.Count }),
		gauge("onced_remembered_days", "How many days back the cluster remembers completed requests, up to 30.",
			func() int { return n.memoryStatus().Days }),
		gauge("onced_remembered_keys", "Keys and values of once_per that the cluster remembers after their retention.",
			func() uint64 { return n.memoryStatus().Keys }),
		gauge("onced_remembered_keys_limit", "Remembered keys beyond which the cluster forgets the oldest days.",
			func() uint64 { return n.memoryStatus().Limit }),
		checksumCollector{n.table.History},
		unknownCollector{n},
		routeCollector{n.table.Meta},
		n.findings,
	} {
		if err := registry.Register(collector); err != nil {
			return fmt.Errorf("registering metrics: %w", err)
		}
	}
	return nil
}

func counter(name, help string, v interface{ Load() uint64 }) prometheus.Collector {
	return prometheus.NewCounterFunc(prometheus.CounterOpts{Name: name, Help: help}, func() float64 { return float64(v.Load()) })
}

func gauge[N int | int64 | uint64 | float64](name, help string, read func() N) prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() float64 { return float64(read()) })
}

func toInt(b bool) int {
	if b {
		return 1
	}
	return 0
}

// unknownCollector exports how many records have an unknown outcome, and since when. Routes without
// such records have no time series.
type unknownCollector struct{ node *Node }

var (
	unknownCount = prometheus.NewDesc("onced_unknown_keys",
		"Keys whose outcome is unknown: their operation may or may not have happened.", []string{"route"}, nil)
	unknownOldest = prometheus.NewDesc("onced_unknown_oldest_seconds",
		"Age of the oldest unknown outcome. A named operation counts from its first interruption.", []string{"route"}, nil)
)

func (c unknownCollector) Describe(descs chan<- *prometheus.Desc) {
	descs <- unknownCount
	descs <- unknownOldest
}

func (c unknownCollector) Collect(metrics chan<- prometheus.Metric) {
	now := onced.Instant(c.node.table.Meta().Clock)
	for _, keys := range c.node.localStatus().UnknownKeys {
		metrics <- prometheus.MustNewConstMetric(unknownCount, prometheus.GaugeValue, float64(keys.Count), keys.Route)
		age := max(0, now.Sub(keys.Since)).Seconds()
		metrics <- prometheus.MustNewConstMetric(unknownOldest, prometheus.GaugeValue, age, keys.Route)
	}
}

// checksumCollector exports the checksum of the table's history and the index that it belongs to.
// Nodes with the same index must have the same checksum.
//
// A metric can represent only 53 bits exactly, so the checksum is split into two halves. A label
// with the checksum would create a new time series at each scrape. Separate gauges could be read at
// different times.
type checksumCollector struct {
	read func() (index, checksum uint64)
}

var (
	historyIndex = prometheus.NewDesc("onced_table_history_index",
		"Index of the log entry that onced_table_history belongs to.", nil, nil)
	historyHalf = prometheus.NewDesc("onced_table_history",
		"Half (32 bits) of the checksum of all changes to this node's table. "+
			"Both halves must be equal on all nodes with the same onced_table_history_index.",
		[]string{"half"}, nil)
)

func (c checksumCollector) Describe(descs chan<- *prometheus.Desc) {
	descs <- historyIndex
	descs <- historyHalf
}

func (c checksumCollector) Collect(metrics chan<- prometheus.Metric) {
	index, checksum := c.read()
	gauge := func(d *prometheus.Desc, v uint64, labels ...string) {
		metrics <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, float64(v), labels...)
	}
	gauge(historyIndex, index)
	gauge(historyHalf, checksum>>32, "high")
	gauge(historyHalf, checksum&(1<<32-1), "low")
}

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
