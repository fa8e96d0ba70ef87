package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"io"
	"math"
	"runtime"
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// Snapshots and backups have the same format, a label and a body:
//
//	label  magic(8) kind(1) index(8) term(8) checksum(8)
//	body   number of files(4) { name length(2) name size(8) }… { content }… checksum(8)
//
// Numbers are big-endian. Each part ends with the xxHash64 of its other bytes. The body contains the files of a
// Pebble checkpoint. It does not depend on the label, so a received body can be sent or restored with another index.
const (
	streamMagic = "ONCEDTB1"
	labelSize   = len(streamMagic) + 1 + 8 + 8 + 8
	sumSize     = 8
	maxFiles    = 1 << 22 // room for 8 TiB in the smallest files that mover keeps
	maxFileName = 255
	maxNames    = 64 << 20 // of all files together, in bytes; Pebble's names are about 10 bytes long
)

// The kinds of labels.
const (
	// labelSnapshot: the body contains all entries up to the index, and may contain later ones of the same log.
	labelSnapshot = 1
	// labelRebase: the body comes from another log, and replaces the entries up to the index.
	labelRebase = 2
	// labelBackup: the index belongs to the log that the body comes from, which may be another one.
	labelBackup = 3
)

type label struct {
	kind  byte
	index uint64
	term  uint64
}

func (l label) encode() []byte {
	b := append([]byte(streamMagic), l.kind)
	b = binary.BigEndian.AppendUint64(b, l.index)
	b = binary.BigEndian.AppendUint64(b, l.term)
	return binary.BigEndian.AppendUint64(b, xxhash.Sum64(b))
}

func decodeLabel(b []byte) (label, error) {
	switch n := labelSize - sumSize; {
	case len(b) != labelSize || string(b[:len(streamMagic)]) != streamMagic:
		return label{}, fmt.Errorf("reading a snapshot: %w: it has no valid header", ErrDamaged)
	case xxhash.Sum64(b[:n]) != binary.BigEndian.Uint64(b[n:]):
		return label{}, fmt.Errorf("reading a snapshot: %w: the checksum of its header is wrong", ErrDamaged)
	}
	d := fields{b: b[len(streamMagic):]}
	l := label{kind: d.take(1)[0], index: d.uint64(), term: d.uint64()}
	if l.kind < labelSnapshot || l.kind > labelBackup {
		return label{}, fmt.Errorf("reading a snapshot: this release does not support kind %d", l.kind)
	}
	return l, nil
}

func readLabel(r io.Reader) (label, error) {
	b := make([]byte, labelSize)
	if _, err := io.ReadFull(r, b); err != nil {
		return label{}, streamError(err)
	}
	return decodeLabel(b)
}

// stream is a label and the body with the files of a directory, which must not change.
type stream struct {
	io.Reader
	size  int64 // of the whole stream
	close func() error
}

func (s *stream) Close() error { return s.close() }

type streamFile struct {
	name string
	size int64
}

// newStream returns a stream of a directory's files. Closing it calls close.
func newStream(f files, l label, dir string, close func() error) (*stream, error) {
	list, err := f.listFiles(dir)
	if err != nil {
		return nil, err
	}
	head := binary.BigEndian.AppendUint32(nil, uint32(len(list)))
	size := int64(labelSize + sumSize)
	for _, file := range list {
		head = binary.BigEndian.AppendUint16(head, uint16(len(file.name)))
		head = append(head, file.name...)
		head = binary.BigEndian.AppendUint64(head, uint64(file.size))
		size += file.size
	}
	parts := []io.Reader{strings.NewReader(string(head))}
	for _, file := range list {
		parts = append(parts, &fileReader{files: f, path: f.PathJoin(dir, file.name), left: file.size})
	}
	sum := xxhash.New()
	body := io.TeeReader(io.MultiReader(parts...), sum)
	return &stream{
		Reader: io.MultiReader(strings.NewReader(string(l.encode())), body, &sumReader{sum: sum}),
		size:   size + int64(len(head)),
		close:  close,
	}, nil
}

// listFiles returns the files in a directory by name, except for Pebble's lock.
func (f files) listFiles(dir string) ([]streamFile, error) {
	names, err := f.List(dir)
	if err != nil {
		return nil, fmt.Errorf("listing %s: %w", dir, err)
	}
	slices.Sort(names)
	var list []streamFile
	for _, name := range names {
		info, err := f.Stat(f.PathJoin(dir, name))
		if err != nil {
			return nil, fmt.Errorf("listing %s: %w", dir, err)
		}
		if name != "LOCK" && !info.IsDir() {
			list = append(list, streamFile{name, info.Size()})
		}
	}
	return list, nil
}

// fileReader opens a file when it is first read, and reads exactly left bytes.
type fileReader struct {
	files files
	path  string
	left  int64
	file  vfs.File
}

func (r *fileReader) Read(p []byte) (int, error) {
	if r.left == 0 {
		return 0, io.EOF
	}
	if r.file == nil {
		file, err := r.files.Open(r.path, vfs.SequentialReadsOption)
		if err != nil {
			return 0, fmt.Errorf("opening %s: %w", r.path, err)
		}
		r.file = file
	}
	runtime.Gosched() // see yieldingFS
	n, err := r.file.Read(p[:min(int64(len(p)), r.left)])
	r.left -= int64(n)
	if err == io.EOF && r.left > 0 {
		err = fmt.Errorf("reading %s: %d bytes are missing: %w", r.path, r.left, io.ErrUnexpectedEOF)
	}
	if r.left == 0 || err != nil {
		if closeErr := r.file.Close(); err == nil || err == io.EOF {
			err = closeErr
		}
		r.file, r.left = nil, 0
	}
	return n, err
}

// sumReader returns the checksum of what was read before it.
type sumReader struct {
	sum hash.Hash64
	out *strings.Reader
}

func (s *sumReader) Read(p []byte) (int, error) {
	if s.out == nil {
		s.out = strings.NewReader(string(binary.BigEndian.AppendUint64(nil, s.sum.Sum64())))
	}
	return s.out.Read(p)
}

// readBody reads a body, passes each file to store, and verifies the checksum. start is called with the files' total
// size.
func readBody(r io.Reader, start func(total int64) error, store func(file streamFile, content io.Reader) error) error {
	sum := xxhash.New()
	body := io.TeeReader(r, sum)
	list, err := readFileList(body)
	if err != nil {
		return err
	}
	var total int64
	for _, file := range list {
		total += file.size
	}
	if err := start(total); err != nil {
		return err
	}
	for _, file := range list {
		if err := store(file, body); err != nil {
			return err
		}
	}
	want := sum.Sum64()
	var trailer [sumSize]byte
	if _, err := io.ReadFull(r, trailer[:]); err != nil {
		return streamError(err)
	}
	if got := binary.BigEndian.Uint64(trailer[:]); got != want {
		return fmt.Errorf("reading a snapshot: %w: its checksum is %x, expected %x", ErrDamaged, got, want)
	}
	return nil
}

// verifyBody reads a body, and verifies its checksum.
func verifyBody(r io.Reader) error {
	return readBody(r, func(int64) error { return nil }, func(file streamFile, content io.Reader) error {
		if _, err := io.CopyN(io.Discard, content, file.size); err != nil {
			return streamError(err)
		}
		return nil
	})
}

func readFileList(r io.Reader) ([]streamFile, error) {
	var b [8]byte
	if _, err := io.ReadFull(r, b[:4]); err != nil {
		return nil, streamError(err)
	}
	n := binary.BigEndian.Uint32(b[:4])
	if n == 0 || n > maxFiles {
		return nil, fmt.Errorf("reading a snapshot: %w: it has %d files", ErrDamaged, n)
	}
	var list []streamFile // not preallocated: the number has not been verified yet
	var total int64
	names := 0
	for range n {
		if _, err := io.ReadFull(r, b[:2]); err != nil {
			return nil, streamError(err)
		}
		name := make([]byte, binary.BigEndian.Uint16(b[:2]))
		if _, err := io.ReadFull(r, name); err != nil {
			return nil, streamError(err)
		}
		if _, err := io.ReadFull(r, b[:8]); err != nil {
			return nil, streamError(err)
		}
		file := streamFile{string(name), int64(binary.BigEndian.Uint64(b[:8]))}
		if !validFileName(file.name) || file.size < 0 || file.size > math.MaxInt64-total {
			return nil, fmt.Errorf("reading a snapshot: %w: it has a file %.80q of %d bytes", ErrDamaged, file.name, file.size)
		}
		if names += len(name); names > maxNames {
			return nil, fmt.Errorf("reading a snapshot: %w: the names of its files have more than %d bytes", ErrDamaged, maxNames)
		}
		list, total = append(list, file), total+file.size
	}
	return list, nil
}

// validFileName prevents a stream from writing outside its directory.
func validFileName(name string) bool {
	return name != "" && len(name) <= maxFileName && name[0] != '.' && name != "LOCK" && !strings.ContainsAny(name, "/\\\x00")
}

// unpack writes the files of a body to a new directory. They are durable when it returns nil, but the directory's
// name is not. After an error, the caller must remove the directory.
func (f files) unpack(r io.Reader, dir string) error {
	if err := f.RemoveAll(dir); err != nil {
		return fmt.Errorf("removing %s: %w", dir, err)
	}
	if err := f.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("creating %s: %w", dir, err)
	}
	err := readBody(r, f.reserveSpace, func(file streamFile, content io.Reader) error {
		content, err := f.requireKey(file, content)
		if err != nil {
			return err
		}
		return f.unpackFile(f.PathJoin(dir, file.name), content, file.size)
	})
	if err != nil {
		return err
	}
	return f.syncDir(dir)
}

// unpackFile durably writes a file. It checks the space for each step, because other files can fill the disk in the meantime.
func (f files) unpackFile(path string, content io.Reader, size int64) error {
	return f.writeInSteps(path, size, 1<<20, func(to vfs.File, _, n int64) error {
		if err := f.reserveSpace(n); err != nil {
			return err
		}
		if _, err := io.CopyN(to, content, n); err != nil {
			return streamError(err)
		}
		return nil
	})
}

// streamError returns the error for a failed read. It returns ErrDamaged if the stream ends too early.
func streamError(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return fmt.Errorf("reading a snapshot: %w: it is truncated", ErrDamaged)
	}
	return fmt.Errorf("reading a snapshot: %w", err)
}

// checkStreamEnd returns ErrDamaged if there is more to read.
func checkStreamEnd(r io.Reader) error {
	if n, err := io.CopyN(io.Discard, r, 1); n > 0 || err != io.EOF {
		return fmt.Errorf("reading a backup: %w: there is data after its end", ErrDamaged)
	}
	return nil
}
