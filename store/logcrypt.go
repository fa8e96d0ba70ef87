package store

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/internal/crypt"
)

// This file encrypts the entries of Raft's log. On disk, the type of an encrypted entry has sealedType, and its data is the ID of
// the key and a message of package crypt, which is bound to the entry's index, term, and type.

const sealedType raft.LogType = 0x80

func entryContext(e *raft.Log) []byte {
	b := binary.BigEndian.AppendUint64(make([]byte, 0, 17), e.Index)
	return append(binary.BigEndian.AppendUint64(b, e.Term), byte(e.Type&^sealedType))
}

// appendSealed is like appendEntry, but encrypts the entry unless key is nil. The caller holds writes.
func (l *LogStore) appendSealed(b []byte, entry *raft.Log, key *crypt.Key) []byte {
	if key == nil {
		return appendEntry(b, entry)
	}
	sealed := *entry
	l.sealed = key.Seal(append(l.sealed[:0], key.ID()...), entry.Data, entryContext(entry))
	sealed.Type, sealed.Data = entry.Type|sealedType, l.sealed
	return appendEntry(b, &sealed)
}

// keyOfEntry returns the key of an entry as it is on disk.
func keyOfEntry(e *raft.Log) []byte {
	if e.Type&sealedType == 0 {
		return nil
	}
	return e.Data[:min(len(e.Data), crypt.IDBytes)]
}

// unseal decrypts an entry that was read from disk.
func (l *LogStore) unseal(e *raft.Log) error {
	if e.Type&sealedType == 0 {
		return nil
	}
	id := keyOfEntry(e)
	key, err := l.files.crypt.Ring().Require(crypt.ID(id), "Raft's log")
	if err != nil {
		return err
	}
	if key == nil {
		return fmt.Errorf("%w: entry %d names no key", ErrDamaged, e.Index)
	}
	if e.Data, err = key.Open(nil, e.Data[len(id):], entryContext(e)); err != nil {
		return fmt.Errorf("%w: entry %d has changed: %w", ErrDamaged, e.Index, err)
	}
	e.Type &^= sealedType
	return nil
}

// noteKey remembers the key of an entry in the segment. value has the entry's fields.
func (s *segment) noteKey(value []byte) {
	var e raft.Log
	if decodeEntry(value, &e) != nil { // Reading the entry reports that.
		return
	}
	if id := keyOfEntry(&e); !slices.ContainsFunc(s.keys, func(known crypt.ID) bool { return string(known) == string(id) }) {
		s.keys = append(s.keys, crypt.ID(id))
	}
}

// keysInUse returns the keys of all entries that are still on disk. It can repeat them.
func (l *LogStore) keysInUse() (ids []crypt.ID) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	for _, s := range l.segments {
		ids = append(ids, s.keys...)
	}
	return ids
}

// requireKeys returns an error unless all entries can be read.
func (l *LogStore) requireKeys() error {
	for _, id := range l.keysInUse() {
		if _, err := l.files.crypt.Ring().Require(id, "its data"); err != nil {
			return err
		}
	}
	return nil
}
