package cluster

import (
	"cmp"
	"errors"
	"log/slog"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/onced/onced/cluster/bootstrap"
	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/crypt"
	"github.com/onced/onced/internal/logs"
	"github.com/onced/onced/internal/redistable"
)

// Peer is one of the cluster's first members.
type Peer = bootstrap.Peer

// Config contains the settings of a Node. NodeID, DataDir, and ClusterAddr are required.
type Config struct {
	NodeID           string // the node's name
	DataDir          string
	ClusterAddr      string // the address of the cluster port, host:port
	ClusterAdvertise string // the address at which other nodes reach the cluster port; defaults to ClusterAddr
	Peers            []Peer // the first members, including this node; empty for a cluster of one
	Join             string // the address of a member of the cluster to join; replaces Peers
	Replace          string // the name of a dead member whose place this node takes if its data directory is empty
	ClusterID        string // if set, the node belongs to no other cluster and never creates one

	Secret []byte    // the cluster secret, for mutual TLS
	TLS    *peer.TLS // replaces Secret; without either, the cluster port uses cleartext on loopback

	// EncryptionKeys encrypt the data directory, as soon as all members have the same first one. See SetEncryptionKeys.
	EncryptionKeys crypt.Ring

	// ForgotTokens means that the node accepts every caller, although nobody has asked for that. It then refuses to start in
	// a cluster that stores tokens.
	ForgotTokens bool

	// ElectionTimeout defaults to 400 ms. It should be the same on all nodes: a leader sends heartbeats
	// every 10 to 20 percent of its own timeout, which is too late for followers with a much shorter one.
	ElectionTimeout time.Duration
	CommitTimeout   time.Duration // how soon followers learn about committed entries; defaults to 10 ms
	RequestTimeout  time.Duration // the deadline of a call; defaults to 10 s
	StallLimit      time.Duration // the node stops if a write to its disk takes longer; defaults to 10 s
	SnapshotBytes   int64         // the size of the log that triggers a snapshot; defaults to 64 MiB
	TrailingBytes   int64         // the size of the log that is kept after a snapshot, for slow followers; defaults to 128 MiB
	CacheBytes      int64         // see store.Options
	BackupsOnDisk   int           // how many backups share the disk of DataDir at most

	// Describe returns this node's version, API address, certificates, and traffic for the status of the cluster. It
	// must not block. The node adds its start time and disk space. nil = nothing.
	Describe func() admin.MemberInfo
	// Stopping reports whether the process is about to shut the node down, so that nobody counts on it. nil = never.
	Stopping func() bool
	// Inspect returns this node's settings and resources for Diagnose. nil = nothing.
	Inspect func() (map[string]string, admin.Resources)
	// CheckResult returns an error if ResolveMarker must not replace a marker with a result, because the application
	// would not take it as one. The default knows only the markers of some libraries.
	CheckResult func(key string, marker, result []byte, now time.Time) error
	// Notices receives events such as elections. Each member shows the notices of all members. The default is
	// a new Log.
	Notices *logs.Notices

	Wall     func() time.Time // this node's clock; defaults to time.Now
	Registry prometheus.Registerer
	Logger   *slog.Logger
	// Fatal is called if the disk fails or stalls, or if the table is wrong. An orderly shutdown
	// may not be possible then, so Fatal should end the process.
	Fatal func(error)

	// Listen opens the connection to the other nodes; it defaults to a peer.Port at ClusterAddr.
	Listen func(serverID string) (peer.Link, error)
	FS     vfs.FS // see store.Options

	maxLevel uint32 // the highest feature level that the node supports; tests lower it
}

func (c Config) withDefaults() Config {
	c.ElectionTimeout = cmp.Or(c.ElectionTimeout, 400*time.Millisecond)
	c.CommitTimeout = cmp.Or(c.CommitTimeout, 10*time.Millisecond)
	c.RequestTimeout = cmp.Or(c.RequestTimeout, 10*time.Second)
	c.StallLimit = cmp.Or(c.StallLimit, 10*time.Second)
	c.SnapshotBytes = cmp.Or(c.SnapshotBytes, 64<<20)
	c.TrailingBytes = cmp.Or(c.TrailingBytes, 128<<20)
	c.maxLevel = cmp.Or(c.maxLevel, fsm.Version)
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	if c.CheckResult == nil {
		c.CheckResult = redistable.MarkerList(nil).CheckResult
	}
	if c.Notices == nil {
		c.Notices = logs.NewNotices()
	}
	if c.Wall == nil {
		c.Wall = time.Now
	}
	return c
}

// Refused reports whether err means that the node must not start, because of its settings, its data
// directory, or the cluster. Restarting the process does not help then.
func Refused(err error) bool {
	var refused *bootstrap.RefusedError
	return errors.As(err, &refused) || errors.As(err, new(fsm.LevelError))
}
