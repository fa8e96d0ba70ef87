package admin

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/redistable"
	"github.com/onced/onced/internal/reports"
	"github.com/onced/onced/internal/routelist"
)

// ClusterStatus describes the cluster as one node sees it. It is the response of GET /v1/cluster.
type ClusterStatus struct {
	ClusterID         string   `json:"cluster_id"`
	NodeID            string   `json:"node_id"`
	Role              string   `json:"role"`   // leader, follower, candidate, learner, or starting
	Leader            string   `json:"leader"` // the leader's node ID, or "" if it is unknown
	Term              uint64   `json:"term"`
	Members           []Member `json:"members"`
	CommitIndex       uint64   `json:"commit_index"`
	AppliedIndex      uint64   `json:"applied_index"`
	LastSnapshotIndex uint64   `json:"last_snapshot_index"`
	FeatureLevel      uint32   `json:"feature_level,omitempty"` // rises when all members support a higher one

	Routes *routelist.RouteList `json:"routes,omitempty"` // without the digests of secrets; nil if there is no route and no gap

	Encryption *Encryption `json:"encryption,omitempty"` // nil if no member has an encryption key

	Remembered *MemoryStatus `json:"remembered,omitempty"` // nil below MemoryLevel

	Services Services `json:"services,omitzero"`

	// Assess sets these fields.
	Health   Health   `json:"health"`
	Problems []string `json:"problems"` // each problem and how to fix it

	UnknownKeys []UnknownKeys `json:"unknown_keys,omitempty"` // by route, the most frequent first
	Hints       []string      `json:"hints,omitempty"`        // advice for the operator that does not affect Health

	UnknownGroups []UnknownGroup `json:"unknown_groups,omitempty"` // the largest first

	UnconfirmedOrders UnconfirmedOrders `json:"unconfirmed_orders,omitzero"` // They do not affect Health.

	reports.Reported // the sum of the members that respond

	// Notices are the last elections and warnings of all members, newest first. They are not part of the response of
	// GET /v1/cluster, because they can name tenants.
	Notices []Notice `json:"-"`
}

// Notice describes an event in the cluster for operators.
type Notice struct {
	At    onced.Instant `json:"at"`
	Node  string        `json:"node"`  // the member that reports it
	Level string        `json:"level"` // info, warn, or error
	Text  string        `json:"text"`
	// Times is how often the event happened within a few minutes. The notice describes the latest occurrence.
	Times   int               `json:"times"`
	Details map[string]string `json:"details,omitempty"` // such as the tenant and the key_digest
}

// UnknownKeys describes the records of a route whose outcome is unknown.
type UnknownKeys struct {
	Route string        `json:"route"` // "" for records without a route, "other" for all routes after the first 100
	Count int           `json:"count"`
	Since onced.Instant `json:"since"` // when the outcome of the oldest one became unknown
	// Unfinished is how many of Count are operations that can be resumed; see Record.Unfinished.
	Unfinished int `json:"unfinished,omitzero"`
	// Resuming and Stopped are how many of Unfinished are named operations that go on by themselves, and that wait for a person.
	Resuming   int              `json:"resuming,omitzero"`
	Stopped    int              `json:"stopped,omitzero"`
	StopReason onced.StopReason `json:"stop_reason,omitzero"` // the most frequent one
}

// UnknownGroup describes keys that wait for an operator, and that have the same route, the same reason, and similar times.
type UnknownGroup struct {
	ID     string        `json:"id"` // for the flag --group; "" for the sum of the groups that are not listed
	Route  string        `json:"route"`
	Reason string        `json:"reason"` // with * in place of addresses
	Count  int           `json:"count"`
	First  onced.Instant `json:"first"` // the first use of the oldest key
	Last   onced.Instant `json:"last"`  // the first use of the newest key

	Service string `json:"private_service,omitzero"`
}

// UnconfirmedOrders describes the interrupted attempts that the answer OrderPaid has completed. Their orders are paid, but the
// rest of their handlers may not have run. An attempt counts until an operator checks or erases it, its holder stores
// the real response, or the answer OrderFailed frees its order.
type UnconfirmedOrders struct {
	Count  int                `json:"count"`
	Latest []UnconfirmedOrder `json:"latest,omitempty"` // at most 20, the newest first
}

// UnconfirmedOrder identifies the record of such an attempt, without revealing its key or its order.
type UnconfirmedOrder struct {
	Tenant    string        `json:"tenant"`
	KeyDigest string        `json:"key_digest"`
	Route     string        `json:"route,omitempty"`
	Since     onced.Instant `json:"since"` // when the answer completed the record
}

// Member is a node that belongs to the cluster.
type Member struct {
	ID      string `json:"id"`
	Address string `json:"address"` // where the other nodes reach it
	Voter   bool   `json:"voter"`
	Role    string `json:"role"` // leader, follower, learner, or down if it does not respond

	AppliedIndex uint64 `json:"applied_index,omitempty"` // 0 if it is unknown
	NotReady     string `json:"not_ready,omitempty"`     // why the node is not ready, or "" if it is ready or nothing responds
	MemberInfo
}

// NotMigrated is the NotReady of a member that still runs the first release, while the cluster has been migrated.
const NotMigrated = "it runs the first release"

// MemberInfo is what a member reports about its process and its machine. Fields are zero if the member does not respond,
// or if its release does not report them.
type MemberInfo struct {
	Version         string                  `json:"version,omitempty"`
	MaxFeatureLevel uint32                  `json:"max_feature_level,omitempty"` // the highest one that its release supports
	API             string                  `json:"api,omitempty"`               // the base URL of its HTTP API, or "" if other machines cannot reach it
	StartedAt       onced.Instant           `json:"started_at,omitempty"`
	DiskFreeBytes   uint64                  `json:"disk_free_bytes,omitempty"`
	DiskMinBytes    uint64                  `json:"disk_min_bytes,omitempty"`   // with less free space, the member is not ready
	RememberedLimit uint64                  `json:"remembered_limit,omitempty"` // how many remembered keys it has room for
	Certificates    []Certificate           `json:"certificates,omitempty"`
	Trust           *Trust                  `json:"trust,omitempty"` // nil if the cluster port uses cleartext
	Traffic         *Traffic                `json:"traffic,omitempty"`
	Backup          *BackupStatus           `json:"backup,omitempty"`     // nil unless it schedules backups
	Notifies        bool                    `json:"notifies,omitempty"`   // it sends notifications while it is the leader
	Encryption      *MemberEncryption       `json:"encryption,omitempty"` // nil without a key file
	Findings        []Finding               `json:"findings,omitempty"`
	Redis           *redistable.RedisReport `json:"redis,omitempty"`    // nil without a Redis port; only for the roles that may see all tenants
	Reported        *reports.Reported       `json:"reported,omitempty"` // only between nodes; the API shows the sum
}

// Certificate describes a TLS certificate that the operator must renew.
type Certificate struct {
	Name      string        `json:"name"` // the setting that names the file
	IssuedAt  onced.Instant `json:"issued_at"`
	ExpiresAt onced.Instant `json:"expires_at"`

	Fingerprint string `json:"fingerprint,omitempty"` // the first 8 hexadecimal digits of its SHA-256 fingerprint
	Issuer      string `json:"issuer,omitempty"`
}

// Traffic counts the calls to a member's API and gateway since it started.
type Traffic struct {
	Executed uint64 `json:"executed"` // reserves that were granted
	Replayed uint64 `json:"replayed"` // reserves that returned a stored response
	Refused  uint64 `json:"refused"`  // reserves that were refused for other reasons than Unknown
	Unknown  uint64 `json:"unknown"`  // reserves that were refused because the operation may have happened

	// WriteLatency is a histogram of how long it took to store the outcome of an operation.
	WriteLatency []LatencyBucket `json:"write_latency"`
}

// LatencyBucket counts the writes that took at most LeMs milliseconds. The last bucket of a histogram counts all writes.
type LatencyBucket struct {
	LeMs  float64 `json:"le_ms"`
	Count uint64  `json:"count"`
}

// Backup is a consistent copy of the table. The caller must close it.
type Backup struct {
	io.ReadCloser
	Size      int64  // in bytes
	Index     uint64 // the backup contains at least all log entries up to this one
	ClusterID string
}

// MembershipError means that the cluster rejected a membership change. Its members stay the same.
type MembershipError struct {
	Status int    // 400: invalid, 404: no such member, 409: the change would harm the cluster, 425: not possible yet
	Detail string // a human-readable explanation
}

// MembershipErrorf returns a MembershipError with a formatted detail.
func MembershipErrorf(status int, format string, args ...any) *MembershipError {
	return &MembershipError{Status: status, Detail: fmt.Sprintf(format, args...)}
}

// Error returns the detail.
func (e *MembershipError) Error() string { return e.Detail }

// Trust describes the secrets or the certificate authorities with which a member connects to the others. It identifies each
// with 8 hexadecimal digits. Those of an authority begin its SHA-256 fingerprint.
type Trust struct {
	Setting string   `json:"setting"` // TrustSecret or TrustAuthority
	Accepts []string `json:"accepts"`
	Uses    string   `json:"uses"` // the newest secret, or the authority of the member's certificate
}

// NotTrusted is the NotReady of a member that is running, but whose TLS handshake with the reporting node fails.
const NotTrusted = "it has another cluster secret or authority, or an invalid certificate"

// The values of Trust.Setting.
const (
	TrustSecret    = "cluster_secret_file"
	TrustAuthority = "cluster_tls_ca"
)

// Finding is a lasting problem that a node or a gateway has noticed, and that needs an operator.
type Finding struct {
	Kind FindingKind `json:"kind"`
	Text string      `json:"text"` // names the node, the cause, and the fix
}

// FindingKind says what a Finding is about. Later releases can report other kinds.
type FindingKind string

// The kinds of findings.
const (
	FindingSlowDisk     FindingKind = "slow_disk"     // the node's disk is slow or has stalled
	FindingDisksFull    FindingKind = "disks_full"    // the cluster refuses new keys, because no majority has enough disk space
	FindingTablesDiffer FindingKind = "tables_differ" // the checksums of the tables have differed, and no operator has cleared the incident
	FindingCopiedNode   FindingKind = "copied_node"   // two processes have the same identity
	FindingMovedNode    FindingKind = "moved_node"    // a member is not at the address that the cluster has stored
	FindingStrayNode    FindingKind = "stray_node"    // the node has formed a cluster of its own in the place of another cluster's member
	FindingLostEntries  FindingKind = "lost_entries"  // the node has left Raft, because it has committed entries that the cluster lacks
	FindingNodeList     FindingKind = "node_list"     // a gateway's list of nodes does not match the cluster
	FindingReloadFailed FindingKind = "reload_failed" // a file has an error, so the process keeps its old settings, tokens, or certificates
	FindingJWTKeys      FindingKind = "jwt_keys"      // a gateway cannot fetch the keys of the identity provider
	FindingCatchUp      FindingKind = "catch_up"      // the leader cannot bring a member up to date

	FindingNotifications   FindingKind = "notifications"    // the leader cannot deliver an event to notify_url
	FindingSuspendedTokens FindingKind = "suspended_tokens" // a restore or a recovery has left API tokens that nobody has confirmed
	FindingOldBytes        FindingKind = "old_bytes"        // the node cannot purge its files, or rewrite them with the cluster's key
	FindingAuthorize       FindingKind = "authorize"        // a gateway's authorize endpoint neither accepts nor refuses callers
	FindingMissingKey      FindingKind = "missing_key"      // the node's files need an encryption key that it has only in memory
	FindingOldGateway      FindingKind = "old_gateway"      // a gateway of an earlier release runs requests without the guard of their route
	FindingEncryption      FindingKind = "encryption"       // the members have different encryption keys
	FindingRefusedService  FindingKind = "refused_service"  // the nodes keep refusing a service, or the token of the gateway that reports it
)

// FindingKinds contains the kinds of this release. It must not be modified.
var FindingKinds = []FindingKind{
	FindingSlowDisk, FindingCopiedNode, FindingMovedNode, FindingStrayNode, FindingLostEntries, FindingNodeList, FindingReloadFailed,
	FindingJWTKeys, FindingCatchUp, FindingNotifications, FindingSuspendedTokens, FindingOldBytes, FindingMissingKey, FindingEncryption,
	FindingAuthorize, FindingOldGateway, FindingDisksFull, FindingTablesDiffer, FindingRefusedService,
	nodeCertificate, // a gateway rejects the certificate of a node
}

// Reports reports whether the member has a finding of the given kind.
func (m MemberInfo) Reports(kind FindingKind) bool {
	return slices.ContainsFunc(m.Findings, func(f Finding) bool { return f.Kind == kind })
}

// Diagnosis is the response of GET /v1/cluster/diagnosis.
type Diagnosis struct {
	Nodes []NodeDiagnosis `json:"nodes"` // the node that was called, followed by the others that respond to it
}

// NodeDiagnosis contains what a node has measured for onced doctor. It contains no secrets.
type NodeDiagnosis struct {
	NodeID       string        `json:"node_id"`
	ClusterID    string        `json:"cluster_id"`           // "" if the node has not found its cluster yet
	CanCreate    bool          `json:"can_create,omitempty"` // without its data, the node could take part in creating another cluster
	Version      string        `json:"version"`
	Certificates []Certificate `json:"certificates,omitempty"`
	Disk         DiskDiagnosis `json:"disk"`
	Peers        []PeerProbe   `json:"peers,omitempty"`
	Resources    Resources     `json:"resources"`
	// Settings contains the settings that should be equal on all members, by name. Secrets, tokens, and routes are
	// replaced with short digests. A setting is missing if it does not apply to the node.
	Settings map[string]string `json:"settings,omitempty"`
}

// DiskDiagnosis describes the disk of a data directory.
type DiskDiagnosis struct {
	SyncMedianMs float64 `json:"sync_median_ms"`
	SyncMaxMs    float64 `json:"sync_max_ms"`
	Error        string  `json:"error,omitempty"` // why the syncs could not be measured
	FreeBytes    uint64  `json:"free_bytes"`
	MinBytes     uint64  `json:"min_bytes"` // with less free space, the node is not ready
	TableBytes   uint64  `json:"table_bytes"`
}

// PeerProbe is the result of calling the cluster port of another node.
type PeerProbe struct {
	ID          string  `json:"id"` // the address if the name is unknown
	Address     string  `json:"address"`
	Error       string  `json:"error,omitempty"`
	RoundTripMs float64 `json:"round_trip_ms"`
	// ClockOffsetMs is how far the other node's clock is ahead. It can be off by half the round trip.
	ClockOffsetMs float64 `json:"clock_offset_ms"`
}

// Resources describes the limits of a process. A field is 0 if it is unknown.
type Resources struct {
	OpenFiles      uint64 `json:"open_files"`
	MaxOpenFiles   uint64 `json:"max_open_files"`
	MemoryBytes    uint64 `json:"memory_bytes"`     // resident
	MaxMemoryBytes uint64 `json:"max_memory_bytes"` // of the machine or the control group, whichever is less
}

// BackupStatus is what a member knows about scheduled backups.
type BackupStatus struct {
	IntervalMs   int64         `json:"interval_ms"`
	NewestAt     onced.Instant `json:"newest_at,omitempty"`     // when the newest backup at its destination started
	RunningSince onced.Instant `json:"running_since,omitempty"` // set while the member makes a backup
	Error        string        `json:"error,omitempty"`         // why its last attempt failed
}

// NewestBackup returns the start time of the newest backup on any member, or 0 before the first one. The interval is 0 if
// no member schedules backups.
func (s *ClusterStatus) NewestBackup() (at onced.Instant, interval time.Duration) {
	for _, m := range s.Members {
		if b := m.Backup; b != nil {
			at, interval = max(at, b.NewestAt), max(interval, time.Duration(b.IntervalMs)*time.Millisecond)
		}
	}
	return at, interval
}

// AssessBackups reports a problem if there was no backup for two intervals. Until then, failures are only hints.
// Assess calls it.
func (s *ClusterStatus) AssessBackups(now time.Time) {
	var failures []string
	started := onced.InstantOf(now)
	for _, m := range s.Members {
		if m.Backup == nil {
			continue
		}
		started = min(started, m.StartedAt)
		if m.Backup.Error != "" {
			failures = append(failures, fmt.Sprintf("backups are failing on %s: %s", m.ID, m.Backup.Error))
		}
	}
	advice := "check the leader's log, and make sure that backup_dir or backup_s3 is set on the leader"
	if len(failures) > 0 {
		advice = strings.Join(failures, "; ")
	}
	switch newest, interval := s.NewestBackup(); {
	case interval == 0:
	case newest == 0 && now.Sub(started.Time()) > 2*interval:
		s.addProblem("the first backup is overdue: %s", advice)
	case newest != 0 && now.Sub(newest.Time()) > 2*interval:
		s.addProblem("a backup is overdue, because the newest one is from %s: %s", newest.Time().Format(time.RFC3339), advice)
	default:
		s.Hints = append(s.Hints, failures...)
	}
}
