package legacy

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"

	"github.com/onced/onced/internal/disk"
)

func readOnly() *bbolt.Options { return &bbolt.Options{ReadOnly: true, Timeout: time.Second} }

// readBoltLog reads a log of the kind bolt. The extensions of each entry are its checksum.
func readBoltLog(path string, after uint64, use func(*raft.Log) error) error {
	return inBolt(path, func() error {
		log, err := raftboltdb.New(raftboltdb.Options{Path: path, BoltOptions: readOnly()})
		if err != nil {
			return err
		}
		defer log.Close()
		last, err := log.LastIndex()
		for index := after + 1; index <= last && err == nil; index++ {
			entry := new(raft.Log)
			if err := log.GetLog(index, entry); err != nil {
				return fmt.Errorf("%w: entry %d: %w", disk.ErrDamaged, index, err)
			}
			head := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, index), entry.Term)
			sum := xxhash.Sum64(append(append(head, byte(entry.Type)), entry.Data...))
			if !bytes.Equal(entry.Extensions, binary.BigEndian.AppendUint64(nil, sum)) {
				return fmt.Errorf("%w: the checksum of entry %d is wrong", disk.ErrDamaged, index)
			}
			entry.Extensions = nil
			err = use(entry)
		}
		return err
	})
}

// readStable reads Raft's term and vote. The bucket "stable" has the values. The key "seal" in the bucket "sealed" has the
// number of a transaction (8 bytes), the checksum of the values (8), and the checksum of these two (8).
func readStable(path string) (map[string][]byte, error) {
	values := map[string][]byte{}
	return values, inBolt(path, func() error {
		db, err := bbolt.Open(path, 0o600, readOnly())
		if err != nil {
			return err
		}
		defer db.Close()
		return db.View(func(tx *bbolt.Tx) error {
			stable, sealed := tx.Bucket([]byte("stable")), tx.Bucket([]byte("sealed"))
			if stable == nil || sealed == nil {
				return fmt.Errorf("%w: Raft's term and vote are missing", disk.ErrDamaged)
			}
			var all []byte
			err := stable.ForEach(func(key, value []byte) error {
				values[string(key)] = bytes.Clone(value)
				all = append(binary.BigEndian.AppendUint64(all, uint64(len(key))), key...)
				all = append(binary.BigEndian.AppendUint64(all, uint64(len(value))), value...)
				return nil
			})
			if seal := sealed.Get([]byte("seal")); len(seal) != 24 || binary.BigEndian.Uint64(seal[8:]) != xxhash.Sum64(all) {
				return errors.Join(err, fmt.Errorf("%w: the checksum of Raft's term and vote is wrong", disk.ErrDamaged))
			}
			return err
		})
	})
}

func inBolt(path string, read func() error) error {
	if err := disk.ReadBolt(path, read); err != nil {
		return fmt.Errorf("reading %s: %w", path, err)
	}
	return nil
}
