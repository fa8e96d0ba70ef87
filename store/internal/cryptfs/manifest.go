package cryptfs

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"slices"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/onced/onced/internal/crypt"
)

// Pebble appends to a manifest, and syncs it after each change, so it cannot be a stream of full packages. Each write becomes
// a message with its length(4) in front. It is bound to the file's salt and to its offset in the plain text.

// manifest is a manifest that is being written.
type manifest struct {
	raw    vfs.File
	header header
	offset int // in the plain text
}

func newManifest(raw vfs.File, key *crypt.Key) (*manifest, error) {
	h, err := writeHeader(raw, key)
	return &manifest{raw: raw, header: h}, err
}

func (h header) messageContext(offset int) []byte {
	return binary.BigEndian.AppendUint64(slices.Clone(h.salt), uint64(offset))
}

func (m *manifest) Write(p []byte) (int, error) {
	if m.header.key == nil {
		return m.raw.Write(p)
	}
	b := m.header.key.Seal(make([]byte, 4), p, m.header.messageContext(m.offset))
	binary.BigEndian.PutUint32(b, uint32(len(b)-4))
	if _, err := m.raw.Write(b); err != nil {
		return 0, err
	}
	m.offset += len(p)
	return len(p), nil
}

// manifestWriter writes a manifest whose file Rewrite can replace.
type manifestWriter struct {
	bareFile
	closed func()

	mu  sync.Mutex
	out *manifest
	err error // why the file may not be durable
}

func (w *manifestWriter) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.out.Write(p)
}

func (w *manifestWriter) Sync() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return errors.Join(w.err, w.out.raw.Sync())
}

func (w *manifestWriter) SyncData() error { return w.Sync() }

func (w *manifestWriter) Close() error {
	w.closed() // From now on, Rewrite does not replace out.
	return w.out.raw.Close()
}

// manifestReader reads the plain text of a manifest from memory.
type manifestReader struct {
	bareFile
	plain *bytes.Reader
	info  sizedInfo
}

func (r manifestReader) Read(p []byte) (int, error)                 { return r.plain.Read(p) }
func (r manifestReader) ReadAt(p []byte, offset int64) (int, error) { return r.plain.ReadAt(p, offset) }
func (r manifestReader) Stat() (vfs.FileInfo, error)                { return r.info, nil }
func (r manifestReader) Close() error                               { return nil }

func (f *FS) openManifest(path string) (vfs.File, error) {
	raw, err := f.FS.Open(path)
	if err != nil {
		return nil, err
	}
	info, errStat := raw.Stat()
	data, errRead := io.ReadAll(raw)
	if err := errors.Join(errStat, errRead, raw.Close()); err != nil {
		return nil, err
	}
	h, err := f.readHeader(path, data)
	if err != nil {
		return nil, err
	}
	if h.key != nil {
		data = h.openMessages(data[HeaderBytes:])
	}
	return manifestReader{plain: bytes.NewReader(data), info: sizedInfo{info, int64(len(data))}}, nil
}

// openMessages returns the plain text up to the first invalid message, which a crash can leave. Pebble treats the records of a
// plain manifest in the same way, and the store notices if the table then lacks entries.
func (h header) openMessages(b []byte) (plain []byte) {
	for len(b) >= 4 && uint64(binary.BigEndian.Uint32(b)) <= uint64(len(b)-4) {
		end := 4 + int(binary.BigEndian.Uint32(b))
		longer, err := h.key.Open(plain, b[4:end], h.messageContext(len(plain)))
		if err != nil {
			break
		}
		plain, b = longer, b[end:]
	}
	return plain
}
