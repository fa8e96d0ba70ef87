package fsm

import (
	"encoding/binary"
	"fmt"

	"github.com/cespare/xxhash/v2"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/stored"
)

// checksummer hashes every write and outcome of an entry, together with the checksum of the
// previous entry. If the tables of two nodes ever differ, their checksums differ from then on, even
// if the tables become equal again.
type checksummer struct {
	Tx
	digest xxhash.Digest
	buf    []byte
}

func (s *checksummer) addEntry(history, index uint64, e *command.Entry) {
	s.digest.Reset()
	s.buf = binary.LittleEndian.AppendUint64(s.buf[:0], history)
	s.buf = binary.AppendUvarint(s.buf, index)
	s.buf = binary.AppendVarint(s.buf, e.StampMs)
	s.add(binary.AppendVarint(s.buf, e.LagMs))
}

func (s *checksummer) addOutcome(o Outcome) { s.add(append(s.buf[:0], 'o', byte(o))) }

// add hashes b, which reuses the memory of s.buf.
func (s *checksummer) add(b []byte) {
	s.buf = b
	s.digest.Write(b) // never fails
}

// PutRow implements Tx.
func (s *checksummer) PutRow(id onced.ID, old, row *Row) {
	b := appendID(append(s.buf[:0], 'r'), id)
	if row != nil {
		b = row.Append(b)
	}
	s.add(b)
	s.Tx.PutRow(id, old, row)
}

// PutCancel implements Tx.
func (s *checksummer) PutCancel(id onced.ID, owner string, old, until int64) {
	b := appendBytes(appendID(append(s.buf[:0], 'x'), id), owner)
	s.add(binary.AppendVarint(b, until))
	s.Tx.PutCancel(id, owner, old, until)
}

// PutValue implements Tx.
func (s *checksummer) PutValue(id onced.ID, old, v *Value) {
	b := appendID(append(s.buf[:0], 'v'), id)
	if v != nil {
		b = v.Append(b)
	}
	s.add(b)
	s.Tx.PutValue(id, old, v)
}

// PutSession implements Tx.
func (s *checksummer) PutSession(name string, session *Session, lane int) {
	b := appendBytes(append(s.buf[:0], 's'), name)
	if session != nil {
		b = session.Lanes[lane].append(binary.AppendVarint(append(b, byte(lane)), session.ExpiresAt))
	}
	s.add(b)
	s.Tx.PutSession(name, session, lane)
}

// PutDecision implements Tx.
func (s *checksummer) PutDecision(item DueItem, d *admin.Decision) {
	b := binary.AppendUvarint(append(s.buf[:0], 'd'), item.Decision)
	if d != nil {
		b = AppendDecision(b, d)
	}
	s.add(b)
	s.Tx.PutDecision(item, d)
}

// PutMemo implements Tx.
func (s *checksummer) PutMemo(m stored.Memo, exists bool) {
	s.add(stored.AppendMemos(append(s.buf[:0], 'z', bits(exists)), m))
	s.Tx.PutMemo(m, exists)
}

func appendID(b []byte, id onced.ID) []byte {
	return appendBytes(appendBytes(appendBytes(b, id.Tenant), id.Scope), id.Key)
}

// markChecksum saves the current checksum, so that the nodes can compare it later.
func (x executor) markChecksum(index uint64) {
	meta := x.Meta()
	meta.MarkIndex, meta.MarkHistory = index, meta.History
	x.PutMeta(meta)
}

// verifyChecksum compares this node's checksum at a mark with the majority's. It skips the
// comparison if the table comes from a snapshot that is newer than the mark, or if there is a newer
// mark.
func (x executor) verifyChecksum(c *command.ChecksumVerdict) error {
	meta := x.Meta()
	if meta.MarkIndex == c.MarkIndex && meta.MarkHistory != c.History {
		return fmt.Errorf("the checksum at entry %d is %016x, but the majority has %016x: %w",
			c.MarkIndex, meta.MarkHistory, c.History, ErrDiverged)
	}
	return nil
}
