package disk

import (
	"io"
	"sync"
)

// Writer writes a large file, and syncs it every few megabytes, because one large sync would delay the writes of a node on
// the same disk. It goes on writing during a sync, so that a slow disk costs little time. The caller must call Wait, and
// then sync the rest of the file.
type Writer struct {
	File interface {
		io.Writer
		Sync() error
	}

	unsynced int // bytes
	syncing  sync.WaitGroup
	err      error // of a sync
}

func (w *Writer) Write(p []byte) (int, error) {
	const step = 8 << 20
	if w.unsynced >= step {
		if err := w.Wait(); err != nil {
			return 0, err
		}
		w.unsynced = 0
		w.syncing.Go(func() { w.err = w.File.Sync() })
	}
	w.unsynced += len(p)
	return w.File.Write(p)
}

// Wait waits for the last sync, and returns its error, which the system would not report to the next sync.
func (w *Writer) Wait() error {
	w.syncing.Wait()
	return w.err
}
