package legacy

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/internal/disk"
)

// Dir describes a data directory of level 1. The caller must hold the directory's lock while it uses a Dir.
type Dir struct {
	// The identity is empty if the node has never found its cluster. Phase has today's name.
	ClusterID, NodeID, Phase string

	Table    string            // the directory of the current table
	Snapshot Snapshot          // the newest one; its Index is 0 if there is none
	Stable   map[string][]byte // Raft's term and vote

	path string
}

// Snapshot describes a snapshot. Its members have today's server IDs.
type Snapshot struct {
	Seq                uint64             `json:"seq"`
	Index              uint64             `json:"index"`
	Term               uint64             `json:"term"`
	Configuration      raft.Configuration `json:"configuration"`
	ConfigurationIndex uint64             `json:"configuration_index"`

	// Received is the file with a table that the leader has sent and the node may not have restored yet, or "". It has
	// the format of a backup's body.
	Received string `json:"-"`
}

// ServerID returns the Raft server ID of a migrated node. Every node must arrive at the same ID for each member. Because it
// is not the plain name that level 1 used, migrated nodes and those of level 1 refuse each other's Raft connections.
func ServerID(name string) string { return name + "/migrated" }

func migrateMembers(c raft.Configuration) raft.Configuration {
	for i, s := range c.Servers {
		c.Servers[i].ID = raft.ServerID(ServerID(string(s.ID)))
	}
	return c
}

type identity struct {
	FormatVersion int    `json:"format_version"`
	ClusterID     string `json:"cluster_id"`
	NodeID        string `json:"node_id"`
	ServerID      string `json:"server_id"`
	Phase         string `json:"phase"`
}

// IsDir reports whether path is a data directory of level 1.
func IsDir(path string) bool {
	var id identity
	if err := readSealed(filepath.Join(path, "identity.json"), &id); !errors.Is(err, fs.ErrNotExist) {
		return err == nil && id.FormatVersion == 1 && id.ServerID == ""
	}
	_, err := os.Stat(filepath.Join(path, "raft", "CURRENT"))
	return err == nil
}

// ReadDir reads the small files of a directory for which IsDir is true.
func ReadDir(path string) (*Dir, error) {
	var id identity
	if err := readSealed(filepath.Join(path, "identity.json"), &id); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	if id.Phase == "founding" {
		id.Phase = "creating"
	}
	d := &Dir{ClusterID: id.ClusterID, NodeID: id.NodeID, Phase: id.Phase, path: path}
	table, err := os.ReadFile(filepath.Join(path, "CURRENT"))
	if err != nil {
		return nil, err
	}
	d.Table = filepath.Join(path, filepath.Base(strings.TrimSpace(string(table))))
	if d.Stable, err = readStable(filepath.Join(path, "raft", "stable.db")); err != nil {
		return nil, err
	}
	return d, d.readSnapshots()
}

func (d *Dir) readSnapshots() error {
	entries, err := os.ReadDir(filepath.Join(d.path, "snapshots"))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, entry := range entries {
		if strings.HasSuffix(entry.Name(), ".tmp") {
			continue
		}
		var s Snapshot
		dir := filepath.Join(d.path, "snapshots", entry.Name())
		if err := readSealed(filepath.Join(dir, "meta.json"), &s); err != nil {
			return err
		}
		if _, err := os.Stat(filepath.Join(dir, "state")); err == nil {
			s.Received = filepath.Join(dir, "state")
		}
		if s.Index > d.Snapshot.Index || s.Index == d.Snapshot.Index && s.Seq > d.Snapshot.Seq {
			d.Snapshot = s
		}
	}
	d.Snapshot.Configuration = migrateMembers(d.Snapshot.Configuration)
	return nil
}

func readSealed(path string, v any) error {
	data, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if err := disk.Unseal(data, v); err != nil {
		return fmt.Errorf("reading %s: %w", path, err)
	}
	return nil
}

// ReadLog calls use with each log entry after the snapshot, in order and in today's format. Entries have their own bytes.
func (d *Dir) ReadLog(use func(*raft.Log) error) error {
	name, err := os.ReadFile(filepath.Join(d.path, "raft", "CURRENT"))
	if err != nil {
		return err
	}
	kind := strings.TrimSpace(string(name))
	read := map[string]func(path string, after uint64, use func(*raft.Log) error) error{"log.db": readBoltLog, "wal": readWAL}[kind]
	if read == nil {
		return fmt.Errorf("%w: raft/CURRENT names the log %.40q, expected log.db or wal", disk.ErrDamaged, kind)
	}
	next := d.Snapshot.Index + 1
	return read(filepath.Join(d.path, "raft", kind), d.Snapshot.Index, func(entry *raft.Log) error {
		if entry.Index != next {
			return fmt.Errorf("%w: entry %d of Raft's log is missing", disk.ErrDamaged, next)
		}
		next++
		switch entry.Type {
		case raft.LogConfiguration:
			entry.Data = raft.EncodeConfiguration(migrateMembers(raft.DecodeConfiguration(entry.Data)))
		case raft.LogCommand:
			entry.Data = append(entryMark[:len(entryMark):len(entryMark)], entry.Data...)
			if _, _, err := DecodeEntry(entry.Data); err != nil {
				return fmt.Errorf("%w: entry %d of Raft's log: %w", disk.ErrDamaged, entry.Index, err)
			}
		}
		return use(entry)
	})
}
