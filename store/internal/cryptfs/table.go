package cryptfs

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/minio/sio"

	"github.com/onced/onced/internal/crypt"
)

// Pebble writes a table once, from the beginning to the end, and then reads it at any offset. DARE allows both: it encrypts
// packages of 64 KiB with AES-256-GCM, or with ChaCha20-Poly1305 on processors without AES instructions.

// readAhead is how much a sequential reader decrypts at once.
const readAhead = 256 << 10

func (h header) dare() sio.Config {
	return sio.Config{MinVersion: sio.Version20, MaxVersion: sio.Version20, Key: h.key.ForFile(h.salt)}
}

// tableWriter writes a table. It is complete and durable only after Close, which Pebble calls before it uses the file.
type tableWriter struct {
	bareFile
	raw    vfs.File
	key    crypt.ID
	stream io.WriteCloser // nil for a plain table
	closed func()
}

func newTableWriter(raw vfs.File, key *crypt.Key) (*tableWriter, error) {
	w := &tableWriter{raw: raw, key: key.ID(), closed: func() {}}
	h, err := writeHeader(raw, key)
	if err == nil && key != nil {
		w.stream, err = sio.EncryptWriter(struct{ io.Writer }{raw}, h.dare()) // Otherwise, it would close the file.
	}
	return w, err
}

func (w *tableWriter) Write(p []byte) (int, error) {
	if w.stream == nil {
		return w.raw.Write(p)
	}
	return w.stream.Write(p)
}

func (w *tableWriter) Sync() error                       { return nil }
func (w *tableWriter) SyncData() error                   { return nil }
func (w *tableWriter) SyncTo(length int64) (bool, error) { return w.raw.SyncTo(length) }
func (w *tableWriter) Fd() uintptr                       { return w.raw.Fd() }

func (w *tableWriter) Close() (err error) {
	defer w.closed()
	if w.stream != nil {
		err = w.stream.Close()
	}
	if err == nil {
		err = w.raw.Sync()
	}
	return errors.Join(err, w.raw.Close())
}

// table is an open table.
type table struct {
	raw   vfs.File
	plain io.ReaderAt
	info  sizedInfo
}

func (f *FS) openTable(path string, options ...vfs.OpenOption) (t table, err error) {
	raw, err := f.FS.Open(path, options...)
	if err != nil {
		return t, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, raw.Close())
		}
	}()
	info, err := raw.Stat()
	if err != nil {
		return t, err
	}
	start, err := peek(raw)
	if err != nil {
		return t, err
	}
	t = table{raw: raw, plain: raw, info: sizedInfo{info, info.Size()}}
	h, err := f.readHeader(path, start)
	if err != nil || h.key == nil {
		return t, err
	}
	body := io.NewSectionReader(raw, int64(HeaderBytes), info.Size()-int64(HeaderBytes))
	size, _ := sio.DecryptedSize(uint64(body.Size())) // A crash can leave any size. Pebble compares it with its manifest.
	t.info.size = int64(size)
	t.plain, err = sio.DecryptReaderAt(body, h.dare())
	return t, err
}

func (t table) ReadAt(p []byte, offset int64) (int, error) {
	n, err := t.plain.ReadAt(p, offset)
	if errors.As(err, new(sio.Error)) {
		err = damaged(fmt.Errorf("decrypting %s at byte %d: %w", t.info.Name(), offset, err))
	}
	return n, err
}

// tableReader reads a table whose file Rewrite can replace.
type tableReader struct {
	bareFile
	options []vfs.OpenOption
	closed  func()

	mu    sync.RWMutex
	table table

	// Pebble reads a block at a time, which is much smaller than a package. A sequential reader therefore keeps what follows it.
	sequential bool
	aheadMu    sync.Mutex
	ahead      []byte
	aheadAt    int64

	offset int64 // of the next Read
}

func newTableReader(t table, options []vfs.OpenOption) *tableReader {
	return &tableReader{table: t, options: options, sequential: slices.Contains(options, vfs.SequentialReadsOption)}
}

func (r *tableReader) ReadAt(p []byte, offset int64) (int, error) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	end := offset + int64(len(p))
	if !r.sequential || len(p) >= readAhead || end > r.table.info.size {
		return r.table.ReadAt(p, offset)
	}
	r.aheadMu.Lock()
	defer r.aheadMu.Unlock()
	if offset < r.aheadAt || end > r.aheadAt+int64(len(r.ahead)) {
		size := int(min(readAhead, r.table.info.size-offset))
		r.ahead, r.aheadAt = slices.Grow(r.ahead[:0], size)[:size], offset
		if n, err := r.table.ReadAt(r.ahead, offset); n < size {
			r.ahead = r.ahead[:0]
			return 0, err
		}
	}
	return copy(p, r.ahead[offset-r.aheadAt:]), nil
}

func (r *tableReader) Read(p []byte) (int, error) {
	n, err := r.ReadAt(p, r.offset)
	r.offset += int64(n)
	return n, err
}

func (r *tableReader) Stat() (vfs.FileInfo, error) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.table.info, nil
}

// swap makes the reader use another file with the same content, and returns the old one.
func (r *tableReader) swap(t table) vfs.File {
	r.mu.Lock()
	defer r.mu.Unlock()
	old := r.table.raw
	r.table = t
	return old
}

func (r *tableReader) Close() error {
	r.closed() // From now on, nothing calls swap.
	return r.table.raw.Close()
}
