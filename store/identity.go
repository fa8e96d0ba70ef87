package store

import (
	"errors"
	"fmt"
	"io"
	"io/fs"

	"github.com/cockroachdb/pebble/v2/vfs"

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

// AddressRecord says at which address a data directory may be used. A directory has none until its node moves or turns out
// to be a copy. Until then, the address in Raft's membership applies.
type AddressRecord struct {
	ServerID string   `json:"server_id"`         // a record of another ID dates from before a recovery
	Address  string   `json:"address"`           // the advertised address of the cluster port
	From     []string `json:"from,omitempty"`    // the earlier addresses, until the cluster has stored the new one
	CopyOf   string   `json:"copy_of,omitempty"` // where the node has run with another directory; this one must not be used
	Founder  bool     `json:"founder,omitempty"` // the node created its cluster, which has never had another member
}

const addressFile = "address.json"

// AddressRecord returns the directory's record, or the zero value if it has none.
func (d *Dir) AddressRecord() (AddressRecord, error) {
	path := d.files.path(addressFile)
	data, err := d.files.read(path)
	if errors.Is(err, fs.ErrNotExist) {
		return AddressRecord{}, nil
	}
	if err != nil {
		return AddressRecord{}, disk.ExplainIn(d.files.root, err)
	}
	var r AddressRecord
	if err = disk.Unseal(data, &r); err == nil && (r.ServerID == "" || r.Address == "") {
		err = fmt.Errorf("%w: the record is incomplete", ErrDamaged)
	}
	if err != nil {
		return AddressRecord{}, fmt.Errorf("reading %s: %w; it contains no keys: make sure that this node runs nowhere else, "+
			"and delete only this file", path, err)
	}
	if id, _ := d.Identity(); id.ServerID != r.ServerID {
		return AddressRecord{}, nil
	}
	return r, nil
}

// SetAddressRecord replaces the record. The new one is durable when SetAddressRecord returns nil.
func (d *Dir) SetAddressRecord(r AddressRecord) error {
	data, err := disk.Seal(r)
	if err == nil {
		err = d.files.replace(d.files.path(addressFile), data)
	}
	if err != nil {
		return fmt.Errorf("storing the node's address: %w", err)
	}
	return nil
}

// Note names a small JSON file about the directory's cluster. Older releases ignore it. The cluster's ID is part of the
// file's name, so a note does not apply to the cluster that a recovery creates.
type Note string

// The notes.
const (
	NoteTerms       Note = "terms"        // the terms of the entries that Raft's log no longer has
	NoteLostEntries Note = "lost-entries" // exists if the node has committed entries that its cluster lacks
	NoteLossReports Note = "loss-reports" // the other members that have such entries
	NotePurged      Note = "purged"       // what the last purge has removed, and when the next one is due
)

func (d *Dir) notePath(note Note) string {
	id, _ := d.Identity()
	return d.files.path(fmt.Sprintf("%s-%s.json", note, id.ClusterID))
}

// ReadNote decodes a note into v. The error wraps fs.ErrNotExist or ErrDamaged if the note is missing or has changed.
func (d *Dir) ReadNote(note Note, v any) error {
	path := d.notePath(note)
	data, err := d.files.read(path)
	if err != nil {
		return err
	}
	if err := disk.Unseal(data, v); err != nil {
		return fmt.Errorf("reading %s: %w", path, err)
	}
	return nil
}

// WriteNote replaces a note atomically and durably. Calls for the same note must not overlap.
func (d *Dir) WriteNote(note Note, v any) error {
	data, err := disk.Seal(v)
	if err != nil {
		return fmt.Errorf("encoding %s: %w", d.notePath(note), err)
	}
	return d.files.replace(d.notePath(note), data)
}

const keptPrefix, keptSuffix = "kept-", ".backup"

// KeepTable durably saves a backup of the table in the data directory, unless it has one for the same entry, and returns
// its path. Nothing ever deletes it.
func (d *Dir) KeepTable() (string, error) {
	index, term := d.table.LastApplied()
	path := d.files.path(fmt.Sprintf("%s%d-%d%s", keptPrefix, term, index, keptSuffix))
	if exists, err := d.files.exists(path); exists || err != nil {
		return path, err
	}
	backup, err := d.table.OpenBackup()
	if err != nil {
		return "", err
	}
	defer backup.Close()
	if err := d.files.reserveSpace(backup.Size); err != nil {
		return "", err
	}
	err = d.files.writeFile(path+tmpSuffix, func(file vfs.File) error {
		_, err := io.Copy(file, backup)
		return err
	})
	if err != nil {
		return "", errors.Join(err, d.files.RemoveAll(path+tmpSuffix))
	}
	return path, d.files.publish(path)
}
