package store

import (
	"bufio"
	"errors"
	"runtime"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// yieldingFS lets other goroutines run before each write to a new file. Flushes, compactions, and transfers keep a
// processor busy for long, and Go's scheduler interrupts them only every 10 ms. On a node with GOMAXPROCS=1, each step
// of a request would have to wait for that.
//
// It also makes room for each write on a full disk.
type yieldingFS struct {
	vfs.FS
	ballast *ballast
}

func (f yieldingFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	file, err := f.FS.Create(name, category)
	if err != nil {
		return nil, err
	}
	yielding := yieldingFile{file, f.ballast}
	if strings.HasSuffix(name, ".sst") {
		return &bufferedFile{file, bufio.NewWriterSize(yielding, tableWriteBytes)}, nil
	}
	return yielding, nil
}

type yieldingFile struct {
	vfs.File
	ballast *ballast
}

func (f yieldingFile) Write(p []byte) (int, error) {
	runtime.Gosched()
	defer f.ballast.claim(int64(len(p)))()
	return f.File.Write(p)
}

// tableWriteBytes is the size of a write to one of Pebble's tables. Compressing that much takes about 0.1 ms.
const tableWriteBytes = 64 << 10

// bufferedFile combines the writes to one of Pebble's tables, which come a block at a time. Nothing reads such a file
// before it is closed.
type bufferedFile struct {
	vfs.File
	buffer *bufio.Writer
}

func (f *bufferedFile) Write(p []byte) (int, error) { return f.buffer.Write(p) }

func (f *bufferedFile) Sync() error { return f.flushAnd(f.File.Sync) }

func (f *bufferedFile) SyncData() error { return f.flushAnd(f.File.SyncData) }

func (f *bufferedFile) SyncTo(length int64) (full bool, err error) {
	if err := f.buffer.Flush(); err != nil {
		return false, err
	}
	return f.File.SyncTo(length)
}

func (f *bufferedFile) Close() error { return errors.Join(f.buffer.Flush(), f.File.Close()) }

func (f *bufferedFile) flushAnd(sync func() error) error {
	if err := f.buffer.Flush(); err != nil {
		return err
	}
	return sync()
}
