package store

import (
	"errors"
	"fmt"
	"io/fs"

	"github.com/onced/onced/internal/disk"
)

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
