package store

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
	"golang.org/x/sys/unix"

	"github.com/onced/onced/internal/crypt"
)

// segment is one of the files that contain Raft's log. Its size is allocated in advance, so that appends do not
// change it. After the header, it has one frame for each change to the log. The rest of the file is unused.
//
//	header  checksum(8) salt(8) number(8) size(8) sequence(8) first(8) next(8)
//	frame   checksum(8) salt(8) sequence(8) first(8) next(8) length(4) count(4), then count entries, padded to 8 bytes
//	entry   length(4) checksum(8) index(8), then the fields of the entry
//
// Every frame contains the salt of its segment: random bytes that clients cannot guess. The salt distinguishes a
// damaged frame from an append that a crash interrupted. Each frame is synced before the next one is written, so if
// the salt occurs after an invalid frame, that frame was once complete.
type segment struct {
	number uint64
	file   vfs.File
	size   int64 // of the file
	salt   []byte
	end    int64 // where the next frame begins
	sealed bool  // whether another segment follows

	keys []crypt.ID // of its entries, including deleted ones
}

const (
	segmentHeader = 7 * 8
	frameHeader   = 6 * 8
	entryHeader   = 4 + 8
)

// frame is a change to the log. It removes the entries before first and those from next on, and then appends entries,
// starting at index next.
type frame struct {
	sequence    uint64 // increases by one with every frame of the log
	first, next uint64
	count       uint32
	entries     []byte
}

// sealFrame is the last frame of a segment that has a successor. It does not change the log.
var sealFrame = frame{count: 1<<32 - 1}

func (f frame) isSeal() bool { return f.count == sealFrame.count }

// length returns the length of the encoded frame.
func (f frame) length() int64 { return (frameHeader + int64(len(f.entries)) + 7) / 8 * 8 }

// encode appends a frame to b.
func (f frame) encode(b, salt []byte) []byte {
	start := len(b)
	b = append(append(b, make([]byte, 8)...), salt...)
	for _, n := range []uint64{f.sequence, f.first, f.next} {
		b = binary.BigEndian.AppendUint64(b, n)
	}
	b = binary.BigEndian.AppendUint32(b, uint32(f.length()))
	b = binary.BigEndian.AppendUint32(b, f.count)
	b = append(b, f.entries...)
	b = append(b, make([]byte, start+int(f.length())-len(b))...)
	binary.BigEndian.PutUint64(b[start:], xxhash.Sum64(b[start+8:]))
	return b
}

// decodeFrame returns the frame at the beginning of b, or false if there is no valid one.
func decodeFrame(b, salt []byte) (f frame, ok bool) {
	if len(b) < frameHeader || !bytes.Equal(b[8:16], salt) {
		return f, false
	}
	n := binary.BigEndian.Uint32(b[40:])
	if n < frameHeader || int64(n) > int64(len(b)) || xxhash.Sum64(b[8:n]) != binary.BigEndian.Uint64(b) {
		return f, false
	}
	return frame{
		sequence: binary.BigEndian.Uint64(b[16:]), first: binary.BigEndian.Uint64(b[24:]), next: binary.BigEndian.Uint64(b[32:]),
		count: binary.BigEndian.Uint32(b[44:]), entries: b[frameHeader:n],
	}, true
}

// segmentName returns the name of a segment's file. Names sort like numbers.
func segmentName(number uint64) string { return fmt.Sprintf("%016x.log", number) }

// createSegment durably creates a segment with room for at least a frame of the given length and sealFrame.
func (f files) createSegment(number uint64, start segmentStart, size, frame int64) (*segment, error) {
	s := &segment{number: number, size: max(size, segmentHeader+frame+frameHeader), salt: make([]byte, 8), end: segmentHeader}
	_, _ = rand.Read(s.salt) // never fails
	header := append(make([]byte, 8), s.salt...)
	for _, n := range []uint64{number, uint64(s.size), start.sequence, start.bounds.first, start.bounds.next} {
		header = binary.BigEndian.AppendUint64(header, n)
	}
	binary.BigEndian.PutUint64(header, xxhash.Sum64(header[8:]))
	defer f.ballast.claim(s.size)()
	path := f.path(logDir, segmentName(number))
	file, err := f.OpenReadWrite(path+tmpSuffix, vfs.WriteCategoryUnspecified)
	if err != nil {
		return nil, err
	}
	if err = file.Preallocate(0, s.size); errors.Is(err, unix.EOPNOTSUPP) {
		err = nil
	}
	if err == nil {
		_, err = file.WriteAt([]byte{0}, s.size-1)
	}
	if err == nil {
		_, err = file.WriteAt(header, 0)
	}
	if err == nil {
		err = file.Sync()
	}
	if err = errors.Join(err, file.Close()); err != nil {
		return nil, err
	}
	if err = f.publish(path); err != nil {
		return nil, err
	}
	s.file, err = f.OpenReadWrite(path, vfs.WriteCategoryUnspecified)
	return s, err
}

// segmentStart is the state of the log at the start of a segment.
type segmentStart struct {
	sequence uint64
	bounds   logBounds
}

// openSegment opens a segment and reads its frames. It returns ErrDamaged if a synced frame has changed.
func (f files) openSegment(number uint64) (s *segment, start segmentStart, frames []frame, err error) {
	path := f.path(logDir, segmentName(number))
	data, err := f.read(path)
	if err != nil {
		return nil, start, nil, err
	}
	d := fields{b: data}
	sum := d.uint64()
	s = &segment{number: number, salt: append([]byte(nil), d.take(8)...), end: segmentHeader}
	storedNumber := d.uint64()
	s.size = int64(d.uint64())
	start.sequence, start.bounds.first, start.bounds.next = d.uint64(), d.uint64(), d.uint64()
	if d.invalid || sum != xxhash.Sum64(data[8:segmentHeader]) || storedNumber != number || s.size != int64(len(data)) {
		return nil, start, nil, fmt.Errorf("%w: %s is incomplete or has changed", ErrDamaged, segmentName(number))
	}
	for !s.sealed {
		frame, ok := decodeFrame(data[s.end:], s.salt)
		if !ok || frame.sequence != start.sequence+uint64(len(frames)) {
			break
		}
		frames, s.end, s.sealed = append(frames, frame), s.end+frame.length(), frame.isSeal()
	}
	if rest := data[s.end:]; bytes.Contains(rest[min(16, len(rest)):], s.salt) {
		return nil, start, nil, fmt.Errorf("%w: %s has changed at byte %d", ErrDamaged, segmentName(number), s.end)
	}
	if s.file, err = f.OpenReadWrite(path, vfs.WriteCategoryUnspecified); err != nil {
		return nil, start, nil, err
	}
	return s, start, frames, nil
}

// write appends a frame. The caller must sync the file before it writes the next one.
func (s *segment) write(frame []byte) error {
	if _, err := s.file.WriteAt(frame, s.end); err != nil {
		return err
	}
	s.end += int64(len(frame))
	return nil
}

// readEntry reads the entry at an offset.
func (s *segment) readEntry(index uint64, offset int64, entry *raft.Log) error {
	header := make([]byte, entryHeader)
	if _, err := s.file.ReadAt(header, offset); err != nil {
		return err
	}
	length := int64(binary.BigEndian.Uint32(header))
	if offset+entryHeader+length > s.size {
		return fmt.Errorf("%w: entry %d extends beyond its segment", ErrDamaged, index)
	}
	value := make([]byte, length)
	if _, err := s.file.ReadAt(value, offset+entryHeader); err != nil {
		return err
	}
	if xxhash.Sum64(value) != binary.BigEndian.Uint64(header[4:]) {
		return fmt.Errorf("%w: entry %d has changed", ErrDamaged, index)
	}
	if err := decodeEntry(value, entry); err != nil {
		return err
	}
	if entry.Index != index {
		return fmt.Errorf("%w: found entry %d instead of entry %d", ErrDamaged, entry.Index, index)
	}
	return nil
}

// appendEntry appends an entry to b: its length and checksum, and then its fields.
func appendEntry(b []byte, l *raft.Log) []byte {
	start := len(b)
	b = append(b, make([]byte, entryHeader)...)
	b = binary.BigEndian.AppendUint64(b, l.Index)
	b = binary.AppendUvarint(append(b, byte(l.Type)), l.Term)
	appended := int64(0)
	if !l.AppendedAt.IsZero() {
		appended = l.AppendedAt.UnixNano()
	}
	b = binary.AppendVarint(b, appended)
	b = binary.AppendUvarint(b, uint64(len(l.Extensions)))
	b = append(append(b, l.Extensions...), l.Data...)
	value := b[start+entryHeader:]
	binary.BigEndian.PutUint32(b[start:], uint32(len(value)))
	binary.BigEndian.PutUint64(b[start+4:], xxhash.Sum64(value))
	return b
}

// decodeEntry decodes the fields of an entry, which shares its bytes with the value.
func decodeEntry(value []byte, l *raft.Log) error {
	d := fields{b: value}
	*l = raft.Log{Index: d.uint64(), Type: raft.LogType(d.take(1)[0]), Term: d.uvarint()}
	if at := d.varint(); at != 0 {
		l.AppendedAt = time.Unix(0, at)
	}
	if n := d.uvarint(); n > 0 {
		l.Extensions = d.take(int(min(n, uint64(len(d.b)+1))))
	}
	l.Data = d.b
	return d.err("an entry of Raft's log")
}

const (
	spareFile = "next" + tmpSuffix
	// The spare is written in steps, because a burst would delay the log's syncs. That also limits the zeros to 16 MB per
	// second, so that they take little from a log that needs the disk's bandwidth.
	spareStep  = 256 << 10
	sparePause = 16 * time.Millisecond
	// sparePage is the size of one write. Linux would cache a larger one as a unit, and report each append as a write of all of it.
	sparePage = 4 << 10
)

// spare is a file of zeros that becomes the log's next segment.
//
// The first write to a block that is only allocated changes the file's metadata, so its sync must also commit the file
// system's journal. Overwriting a block needs just one flush. Old segments are not reused for this, because erased bytes
// must leave the disk. The log never waits for the spare. If it is not ready, the log allocates a segment instead.
type spare struct {
	mu    sync.Mutex // held while the file is written
	ready bool
}

// prepareSpare begins to write the spare, unless it exists. The caller holds writes.
func (l *LogStore) prepareSpare() {
	// Other file systems, such as btrfs and ZFS, allocate a new block for every write anyway.
	if kind := l.files.ballast.fileSystem(); kind != ext4Magic && kind != xfsMagic {
		return
	}
	if l.spare.mu.TryLock() {
		l.background.Go(func() {
			defer l.spare.mu.Unlock()
			if !l.spare.ready {
				l.spare.ready = l.writeSpare() == nil // If the disk is broken, the log's next write reports it.
			}
		})
	}
}

// writeSpare fills the spare with zeros. It stops if the log closes or the disk is nearly full.
// If it fails, it removes the file.
func (l *LogStore) writeSpare() error {
	path, zeros := l.files.path(logDir, spareFile), make([]byte, sparePage)
	err := l.files.writeInSteps(path, l.segmentSize, spareStep, func(to vfs.File, written, n int64) error {
		time.Sleep(sparePause)
		if l.closing.Load() || l.files.guard.err() != nil {
			return ErrClosed
		}
		err := l.files.reserveSpace(maxMinSpace)
		// Use WriteAt, because Write would check the free space for every page.
		for end := written + n; written < end && err == nil; written += sparePage {
			_, err = to.WriteAt(zeros, written)
		}
		return err
	})
	if err != nil {
		_ = l.files.Remove(path)
	}
	return err
}

// takeSpare renames the spare, so that createSegment uses it instead of a new file.
// It does nothing if the spare is not ready.
func (l *LogStore) takeSpare(number uint64) {
	if !l.spare.mu.TryLock() {
		return
	}
	defer l.spare.mu.Unlock()
	if l.spare.ready {
		l.spare.ready = false
		_ = l.files.Rename(l.files.path(logDir, spareFile), l.files.path(logDir, segmentName(number)+tmpSuffix))
	}
}

// removeSpare removes the spare of a closed log. If that fails, the next Open removes it.
func (l *LogStore) removeSpare() {
	if l.spare.ready && l.files.guard.err() == nil {
		_ = l.files.Remove(l.files.path(logDir, spareFile))
	}
}
