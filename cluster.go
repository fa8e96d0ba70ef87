package onced

import (
	"fmt"
	"io"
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

	Routes *RouteList `json:"routes,omitempty"` // without the digests of secrets; nil if there is no route and no gap

	Encryption *Encryption `json:"encryption,omitempty"` // nil if no member has an encryption key

	// Assess sets these fields.
	Health   Health   `json:"health"`
	Problems []string `json:"problems"` // each problem and how to fix it

	UnknownKeys []UnknownKeys `json:"unknown_keys,omitempty"` // by route, the most frequent first
	Hints       []string      `json:"hints,omitempty"`        // advice for the operator that does not affect Health

	Reported // the sum of the members that respond

	// Notices are the last elections and warnings of all members, newest first. They are not part of the response of
	// GET /v1/cluster, because they can name tenants.
	Notices []Notice `json:"-"`
}

// Notice describes an event in the cluster for operators.
type Notice struct {
	At    Instant `json:"at"`
	Node  string  `json:"node"`  // the member that reports it
	Level string  `json:"level"` // info, warn, or error
	Text  string  `json:"text"`
	// Times is how often the event happened within a few minutes. The notice describes the latest occurrence.
	Times   int               `json:"times"`
	Details map[string]string `json:"details,omitempty"` // such as the tenant and the key_digest
}

// UnknownKeys describes the records of a route whose outcome is unknown.
type UnknownKeys struct {
	Route string  `json:"route"` // "" for records without a route, "other" for all routes after the first 100
	Count int     `json:"count"`
	Since Instant `json:"since"` // when the outcome of the oldest one became unknown
	// Unfinished is how many of Count are operations that a retry would resume; see Record.Unfinished.
	Unfinished int `json:"unfinished,omitzero"`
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
	Version         string            `json:"version,omitempty"`
	MaxFeatureLevel uint32            `json:"max_feature_level,omitempty"` // the highest one that its release supports
	API             string            `json:"api,omitempty"`               // the base URL of its HTTP API, or "" if other machines cannot reach it
	StartedAt       Instant           `json:"started_at,omitempty"`
	DiskFreeBytes   uint64            `json:"disk_free_bytes,omitempty"`
	DiskMinBytes    uint64            `json:"disk_min_bytes,omitempty"` // with less free space, the member is not ready
	Certificates    []Certificate     `json:"certificates,omitempty"`
	Trust           *Trust            `json:"trust,omitempty"` // nil if the cluster port uses cleartext
	Traffic         *Traffic          `json:"traffic,omitempty"`
	Backup          *BackupStatus     `json:"backup,omitempty"`     // nil unless it schedules backups
	Notifies        bool              `json:"notifies,omitempty"`   // it sends notifications while it is the leader
	Encryption      *MemberEncryption `json:"encryption,omitempty"` // nil without a key file
	Findings        []Finding         `json:"findings,omitempty"`
	Redis           *RedisReport      `json:"redis,omitempty"`    // nil without a Redis port; only for the roles that may see all tenants
	Reported        *Reported         `json:"reported,omitempty"` // only between nodes; the API shows the sum
}

// Certificate describes a TLS certificate that the operator must renew.
type Certificate struct {
	Name      string  `json:"name"` // the setting that names the file
	IssuedAt  Instant `json:"issued_at"`
	ExpiresAt Instant `json:"expires_at"`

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
