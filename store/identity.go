package store

import (
	"errors"
	"fmt"
	"io/fs"

	"github.com/onced/onced/internal/disk"
)

// FormatVersion is the version of the data directory's format.
const FormatVersion = 1

// migratedFormat is the version of a directory that was migrated from feature level 1. Its log can have entries of that
// level, which earlier releases cannot apply.
const migratedFormat = 2

// encryptedFormat is the version of a directory that can have encrypted files, which earlier releases would take for damaged.
// Otherwise, it is like migratedFormat. The next format is 4.
const encryptedFormat = 3

// Identity describes the node that a data directory belongs to.
type Identity struct {
	FormatVersion int    `json:"format_version"` // SetIdentity fills it in if it is 0
	ClusterID     string `json:"cluster_id"`
	NodeID        string `json:"node_id"`   // the node's name
	ServerID      string `json:"server_id"` // the node's ID in Raft, unique to this directory
	Phase         Phase  `json:"phase"`
}

// Phase is a node's progress toward membership in a cluster.
type Phase string

// The phases of a node. In the first three, Raft may not have stored anything yet.
const (
	PhaseCreating Phase = "creating" // creates the cluster, and may not have bootstrapped Raft yet
	PhaseInvited  Phase = "invited"  // has accepted the invitation to a new cluster
	PhaseJoining  Phase = "joining"  // asks to be added to a running cluster
	PhaseMember   Phase = "member"   // has Raft state
	PhaseRemoved  Phase = "removed"  // was removed from the cluster
)

const identityFile = "identity.json"

// Identity returns the directory's identity. It returns false for a new directory.
func (d *Dir) Identity() (Identity, bool) {
	d.identityMu.Lock()
	defer d.identityMu.Unlock()
	if d.identity == nil {
		return Identity{}, false
	}
	return *d.identity, true
}

// SetIdentity replaces the identity. The new one is durable when SetIdentity returns nil. After an
// error, the next Open finds either the old or the new one.
func (d *Dir) SetIdentity(id Identity) error {
	d.identityMu.Lock()
	defer d.identityMu.Unlock()
	return d.setIdentity(id)
}

// markEncrypted gives the directory encryptedFormat, if it has an identity.
func (d *Dir) markEncrypted() error {
	d.identityMu.Lock()
	defer d.identityMu.Unlock()
	if d.identity == nil || d.identity.FormatVersion == encryptedFormat {
		return nil
	}
	id := *d.identity
	id.FormatVersion = encryptedFormat
	return d.setIdentity(id)
}

// setIdentity implements SetIdentity. The caller holds identityMu.
func (d *Dir) setIdentity(id Identity) error {
	switch {
	case d.files.crypt.WriteKey() != nil:
		id.FormatVersion = encryptedFormat
	case id.FormatVersion == 0:
		id.FormatVersion = FormatVersion
	}
	if err := id.check(); err != nil {
		return fmt.Errorf("setting the identity: %w", err)
	}
	data, err := disk.Seal(id)
	if err != nil {
		return fmt.Errorf("encoding the identity: %w", err)
	}
	if err := d.files.replace(d.files.path(identityFile), data); err != nil {
		return fmt.Errorf("setting the identity: %w", err)
	}
	d.identity = &id
	return nil
}

func (id Identity) check() error {
	switch {
	case id.FormatVersion < FormatVersion || id.FormatVersion > encryptedFormat:
		return fmt.Errorf("the data directory has format version %d; this release reads versions up to %d", id.FormatVersion, encryptedFormat)
	case id.ClusterID == "", id.NodeID == "", id.ServerID == "", id.Phase == "":
		return errors.New("the identity is incomplete")
	}
	return nil
}

// readIdentity reads the identity. It returns nil for a new directory.
func readIdentity(f files) (*Identity, error) {
	path := f.path(identityFile)
	data, err := f.read(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var id Identity
	if err := disk.Unseal(data, &id); err != nil {
		return nil, fmt.Errorf("reading %s: %w", path, err)
	}
	if err := id.check(); err != nil {
		return nil, fmt.Errorf("reading %s: %w", path, err)
	}
	return &id, nil
}
