// Package cryptfs encrypts the files of a Pebble database. Pebble compresses its blocks first, and sees only plain text.
//
// An encrypted file begins with a header, which names its key. Files without one are plain, so that a database can have
// both, and files of several keys:
//
//	header    magic(8) key ID(16) salt(32) checksum(8)
//	table     header, then a DARE 2.0 stream with a key derived from the salt; see table.go
//	manifest  header, then one message of package crypt for each write; see manifest.go
//
// Pebble's other files have no content of the database, and stay plain.
//
// [FS.Rewrite] replaces a file with one that has the same content and the current key, while Pebble uses it.
package cryptfs

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"
	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/onced/onced/internal/crypt"
	"github.com/onced/onced/internal/disk"
)

const (
	magic     = "\xffONCEDE1"
	saltBytes = 32
	// HeaderBytes is the length of the header of an encrypted file.
	HeaderBytes = len(magic) + crypt.IDBytes + saltBytes + 8
)

func isTable(name string) bool { return strings.HasSuffix(name, ".sst") }

// IsManifest reports whether a file with this base name is a manifest.
func IsManifest(name string) bool { return strings.HasPrefix(name, "MANIFEST-") }

// Covers reports whether a file with this base name is encrypted if there is a key.
func Covers(name string) bool { return isTable(name) || IsManifest(name) }

// header is the beginning of a file. The zero value is that of a plain one.
type header struct {
	key  *crypt.Key
	salt []byte
}

// writeHeader begins a file. It writes nothing if key is nil.
func writeHeader(w io.Writer, key *crypt.Key) (header, error) {
	if key == nil {
		return header{}, nil
	}
	h := header{key, make([]byte, saltBytes)}
	rand.Read(h.salt) // It never returns an error.
	b := append([]byte(magic+key.ID()), h.salt...)
	_, err := w.Write(binary.BigEndian.AppendUint64(b, xxhash.Sum64(b)))
	return h, err
}

// KeyOf returns the key of the file that begins with b, which has HeaderBytes unless the file is shorter.
func KeyOf(b []byte) (crypt.ID, error) {
	const sumAt = HeaderBytes - 8
	switch {
	case len(b) < HeaderBytes || string(b[:len(magic)]) != magic:
		return crypt.None, nil
	case xxhash.Sum64(b[:sumAt]) != binary.BigEndian.Uint64(b[sumAt:]):
		return crypt.None, damaged(errors.New("the header of an encrypted file has changed"))
	}
	return crypt.ID(b[len(magic):][:crypt.IDBytes]), nil
}

// damaged returns an error that both Pebble and the store take for damage.
func damaged(cause error) error { return damageError{cause} }

type damageError struct{ cause error }

func (e damageError) Error() string { return fmt.Sprintf("%v: %v", disk.ErrDamaged, e.cause) }

func (damageError) Is(target error) bool {
	return target == disk.ErrDamaged || target == pebble.ErrCorruption
}

// Keys are the keys of a data directory. The zero value has none. It is safe for concurrent use.
type Keys struct {
	ring  atomic.Pointer[crypt.Ring]
	write atomic.Pointer[crypt.Key]
}

// Ring returns the keys that can read.
func (k *Keys) Ring() crypt.Ring { return crypt.Optional(k.ring.Load()) }

// SetRing replaces the keys that can read. Open files keep theirs.
func (k *Keys) SetRing(ring crypt.Ring) { k.ring.Store(&ring) }

// WriteKey returns the key of new files, or nil if they are plain.
func (k *Keys) WriteKey() *crypt.Key { return k.write.Load() }

// SetWriteKey sets the key of new files. It must be in the Ring.
func (k *Keys) SetWriteKey(key *crypt.Key) { k.write.Store(key) }

// FS is a file system that encrypts tables and manifests.
type FS struct {
	vfs.FS // has the encrypted bytes
	Keys

	// mu is held while a file is opened, removed, or replaced, so that Rewrite neither misses a handle nor revives a file.
	mu        sync.Mutex
	readers   map[*tableReader]string // the values are paths
	writers   map[string]*tableWriter
	manifests map[string]*manifestWriter
}

// New returns a file system without keys.
func New(raw vfs.FS) *FS {
	return &FS{FS: raw, readers: map[*tableReader]string{}, writers: map[string]*tableWriter{}, manifests: map[string]*manifestWriter{}}
}

// Unwrap implements vfs.FS.
func (f *FS) Unwrap() vfs.FS { return f.FS }

// Create implements vfs.FS.
func (f *FS) Create(path string, category vfs.DiskWriteCategory) (vfs.File, error) {
	file, err := f.FS.Create(path, category)
	if err != nil || !Covers(f.PathBase(path)) {
		return file, err
	}
	f.mu.Lock() // before the key is read, so that Files sees every file with an earlier one
	defer f.mu.Unlock()
	if isTable(path) {
		w, err := newTableWriter(file, f.WriteKey())
		if err != nil {
			return nil, errors.Join(err, file.Close())
		}
		f.writers[path], w.closed = w, f.locked(func() { delete(f.writers, path) })
		return w, nil
	}
	out, err := newManifest(file, f.WriteKey())
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	w := &manifestWriter{out: out, closed: f.locked(func() { delete(f.manifests, path) })}
	f.manifests[path] = w
	return w, nil
}

// locked returns a function that calls change while it holds mu.
func (f *FS) locked(change func()) func() {
	return func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		change()
	}
}

// Open implements vfs.FS.
func (f *FS) Open(path string, options ...vfs.OpenOption) (vfs.File, error) {
	switch {
	case IsManifest(f.PathBase(path)):
		return f.openManifest(path)
	case !isTable(path):
		return f.FS.Open(path, options...)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	t, err := f.openTable(path, options...)
	if err != nil {
		return nil, err
	}
	r := newTableReader(t, options)
	f.readers[r], r.closed = path, f.locked(func() { delete(f.readers, r) })
	return r, nil
}

// Stat implements vfs.FS. The size of a table is that of its plain text.
func (f *FS) Stat(path string) (vfs.FileInfo, error) {
	if !isTable(path) {
		return f.FS.Stat(path)
	}
	t, err := f.openTable(path)
	if err != nil {
		return nil, err
	}
	return t.info, t.raw.Close()
}

// Remove implements vfs.FS.
func (f *FS) Remove(path string) error {
	// The last handle of a file frees its space, which can take long. That must not delay Open.
	if file, err := f.FS.Open(path); err == nil {
		defer file.Close()
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.FS.Remove(path)
}

// peek returns the first HeaderBytes of a file, or all of a shorter one.
func peek(file io.ReaderAt) ([]byte, error) {
	b := make([]byte, HeaderBytes)
	n, err := file.ReadAt(b, 0)
	if err == io.EOF {
		err = nil
	}
	return b[:n], err
}

// readHeader returns the header of the file that begins with b.
func (f *FS) readHeader(path string, b []byte) (header, error) {
	id, err := KeyOf(b)
	if err != nil {
		return header{}, fmt.Errorf("reading %s: %w", path, err)
	}
	if id == crypt.None {
		return header{}, nil
	}
	key, err := f.Ring().Require(id, path)
	return header{key, b[len(magic)+crypt.IDBytes:][:saltBytes]}, err
}

// sizedInfo describes the plain text of a file.
type sizedInfo struct {
	vfs.FileInfo
	size int64
}

func (i sizedInfo) Size() int64 { return i.size }

var errUnsupported = fmt.Errorf("using an encrypted file: %w", errors.ErrUnsupported)

// bareFile has the methods of a vfs.File that Pebble does not need, or that are only hints.
type bareFile struct{}

func (bareFile) Read([]byte) (int, error)           { return 0, errUnsupported }
func (bareFile) ReadAt([]byte, int64) (int, error)  { return 0, errUnsupported }
func (bareFile) Write([]byte) (int, error)          { return 0, errUnsupported }
func (bareFile) WriteAt([]byte, int64) (int, error) { return 0, errUnsupported }
func (bareFile) Stat() (vfs.FileInfo, error)        { return nil, errUnsupported }
func (bareFile) Sync() error                        { return errUnsupported }
func (bareFile) SyncData() error                    { return errUnsupported }
func (bareFile) SyncTo(int64) (bool, error)         { return false, nil }
func (bareFile) Preallocate(_, _ int64) error       { return nil }
func (bareFile) Prefetch(_, _ int64) error          { return nil }
func (bareFile) Fd() uintptr                        { return vfs.InvalidFd }
