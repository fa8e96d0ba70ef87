package legacy

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/internal/disk"
)

// A log of the kind wal consists of segments.json and the segments that it names. Numbers are little-endian:
//
//	segment  magic(8) first index(8) ID(8) codec(8), then frames, then zeros
//	frame    kind(1) zeros(3) length(4), then length bytes, padded to a multiple of 8
//	entry    'O' version(1) type(1) zero(1) checksum(4) index(8) batch(8) term(8) time(8) length(4) zeros(4), then the data
//
// Each append consists of entry frames and a commit frame. In place of a length, the commit has the CRC-32C of everything
// since the previous one. An entry's batch is the index of the first entry of its append.
const (
	segmentMagic  = 0x58eb6b0d
	segmentHeader = 32
	frameHeader   = 8
	entryHeader   = 48

	frameEntry   = 1
	frameOffsets = 2 // ends a segment
	frameCommit  = 3
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// segment is an item of segments.json. Its file can have entries outside of its range, which were deleted.
type segment struct {
	ID, BaseIndex      uint64
	MinIndex, MaxIndex uint64    // MaxIndex is set once the segment is sealed
	SealTime           time.Time // zero for the last segment
	SizeLimit          int       // the file is created with this size
}

func readWAL(dir string, after uint64, use func(*raft.Log) error) error {
	var list struct{ State struct{ Segments []segment } }
	if err := readSealed(filepath.Join(dir, "segments.json"), &list); err != nil {
		return err
	}
	for _, s := range list.State.Segments {
		sealed := !s.SealTime.IsZero()
		if sealed && s.MaxIndex <= after {
			continue
		}
		path := filepath.Join(dir, fmt.Sprintf("%020d-%016x.wal", s.BaseIndex, s.ID))
		data, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		entries, end := s.decode(data)
		next := s.BaseIndex + uint64(len(entries))
		if len(data) < s.SizeLimit || sealed && next <= s.MaxIndex || !sealed && hasLaterAppend(data[end:], next) {
			return fmt.Errorf("reading %s: %w after entry %d", path, disk.ErrDamaged, next-1)
		}
		for _, entry := range entries {
			if entry.Index <= after || entry.Index < s.MinIndex || sealed && entry.Index > s.MaxIndex {
				continue
			}
			if err := use(entry); err != nil {
				return err
			}
		}
	}
	return nil
}

// decode returns the entries of the intact appends at the start of a segment, and the offset at which they end.
func (s segment) decode(data []byte) (entries []*raft.Log, end int) {
	header := binary.LittleEndian.AppendUint64(nil, segmentMagic)
	header = binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(header, s.BaseIndex), s.ID)
	if !bytes.HasPrefix(data, header) {
		return nil, 0
	}
	committed := 0
	for at := segmentHeader; at+frameHeader <= len(data); {
		kind, n := binary.LittleEndian.Uint32(data[at:]), binary.LittleEndian.Uint32(data[at+4:])
		if kind == frameCommit && n == crc32.Checksum(data[end:at], castagnoli) {
			at += frameHeader
			committed, end = len(entries), at
			continue
		}
		entry, batch := decodeFrame(data[at:])
		if entry != nil && entry.Index == s.BaseIndex+uint64(len(entries)) && batch == s.BaseIndex+uint64(committed) {
			entries = append(entries, entry)
		} else if kind != frameOffsets {
			break
		}
		at += frameHeader + (int(n)+7)&^7
	}
	return entries[:committed], end
}

// decodeFrame returns the entry in the frame at the start of b, or nil if there is no intact one.
func decodeFrame(b []byte) (entry *raft.Log, batch uint64) {
	if len(b) < frameHeader+entryHeader || binary.LittleEndian.Uint32(b) != frameEntry {
		return nil, 0
	}
	n, b := int(binary.LittleEndian.Uint32(b[4:])), b[frameHeader:]
	if n < entryHeader || n > len(b) || b[0] != 'O' || b[1] != 1 ||
		binary.LittleEndian.Uint32(b[4:]) != crc32.Update(crc32.Checksum(b[:4], castagnoli), castagnoli, b[8:n]) {
		return nil, 0
	}
	return &raft.Log{
		Type: raft.LogType(b[2]), Index: binary.LittleEndian.Uint64(b[8:]), Term: binary.LittleEndian.Uint64(b[24:]),
		Data: bytes.Clone(b[entryHeader:n]),
	}, binary.LittleEndian.Uint64(b[16:])
}

// hasLaterAppend reports whether b has an entry of an append after the one that began with the index first. Then that
// append was acknowledged, and it is damaged, not incomplete.
func hasLaterAppend(b []byte, first uint64) bool {
	for at := 0; at < len(b); at += frameHeader {
		if entry, batch := decodeFrame(b[at:]); entry != nil && batch > first {
			return true
		}
	}
	return false
}
