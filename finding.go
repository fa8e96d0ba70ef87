package onced

import "slices"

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
	FindingEncryption      FindingKind = "encryption"       // the members have different encryption keys
)

// FindingKinds contains the kinds of this release. It must not be modified.
var FindingKinds = []FindingKind{
	FindingSlowDisk, FindingCopiedNode, FindingMovedNode, FindingStrayNode, FindingLostEntries, FindingNodeList, FindingReloadFailed,
	FindingJWTKeys, FindingCatchUp, FindingNotifications, FindingSuspendedTokens, FindingOldBytes, FindingMissingKey, FindingEncryption,
	FindingAuthorize,
}

// Reports reports whether the member has a finding of the given kind.
func (m MemberInfo) Reports(kind FindingKind) bool {
	return slices.ContainsFunc(m.Findings, func(f Finding) bool { return f.Kind == kind })
}
