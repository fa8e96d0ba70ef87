package store

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// The data of a received snapshot, in its directory. The files are unpacked as they arrive, and become those of the new
// table, so that the node needs space for only one copy.
const (
	unpackedDir  = "files"
	checksumFile = "checksum" // of the body that the files come from
	stateFile    = "state"    // the whole body; earlier releases wrote it instead of the other two
)

// unpacker unpacks the body that is written to it.
type unpacker struct {
	*io.PipeWriter
	done chan struct{}
	err  error // valid after done is closed
}

// startUnpacker returns an unpacker for the directory of a snapshot. The caller must call finish.
func (f files) startUnpacker(dir string) *unpacker {
	r, w := io.Pipe()
	u := &unpacker{PipeWriter: w, done: make(chan struct{})}
	go func() {
		defer close(u.done)
		u.err = f.unpackReceived(r, dir)
		r.CloseWithError(u.err)
	}()
	return u
}

// finish ends the body. The files are complete and durable if it returns nil.
func (u *unpacker) finish() error {
	_ = u.Close() // It cannot fail.
	<-u.done
	return u.err
}

func (f files) unpackReceived(r io.Reader, dir string) error {
	var tail lastBytes
	if err := f.unpack(io.TeeReader(r, &tail), f.PathJoin(dir, unpackedDir)); err != nil {
		return err
	}
	if err := checkStreamEnd(r); err != nil {
		return err
	}
	return f.writeSynced(f.PathJoin(dir, checksumFile), tail)
}

// lastBytes keeps the end of a body, which is its checksum.
type lastBytes []byte

func (l *lastBytes) Write(p []byte) (int, error) {
	b := append(*l, p[max(0, len(p)-sumSize):]...)
	*l = append(b[:0], b[max(0, len(b)-sumSize):]...)
	return len(p), nil
}

// findReceived looks for received data in a snapshot's directory. It returns unpackedDir, stateFile, or "".
func (f files) findReceived(dir string) (string, error) {
	for _, name := range []string{unpackedDir, stateFile} {
		if exists, err := f.exists(f.PathJoin(dir, name)); exists || err != nil {
			return name, err
		}
	}
	return "", nil
}

// openReceived returns the received data of a snapshot as a stream, with the checksum that it arrived with.
func (s *SnapshotStore) openReceived(snap snapshot) (*stream, error) {
	path := s.files.PathJoin(s.dir(snap.ID), snap.received)
	if snap.received == stateFile {
		file, err := s.files.Open(path)
		if err != nil {
			return nil, err
		}
		return &stream{
			Reader: io.MultiReader(bytes.NewReader(snap.label().encode()), io.LimitReader(file, snap.StateBytes)),
			size:   int64(labelSize) + snap.StateBytes,
			close:  file.Close,
		}, nil
	}
	sum, err := s.files.read(s.files.PathJoin(s.dir(snap.ID), checksumFile))
	if err != nil {
		return nil, err
	}
	st, err := newStream(s.files, snap.label(), path, func() error { return nil })
	if err != nil {
		return nil, err
	}
	st.Reader = io.MultiReader(io.LimitReader(st.Reader, st.size-sumSize), bytes.NewReader(sum))
	return st, nil
}

// receivedFiles returns the directory into which the stream labeled l was unpacked. It returns "" for any other stream.
func (s *SnapshotStore) receivedFiles(l label) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, snap := range s.list {
		if snap.received == unpackedDir && snap.label() == l {
			return s.files.PathJoin(s.dir(snap.ID), unpackedDir)
		}
	}
	return ""
}

// linkTable durably creates the directory to with the files of the table in from, which stays as it is. It links the
// large files, which Pebble never changes.
func (f files) linkTable(from, to string) error {
	list, err := f.listFiles(from)
	if err != nil {
		return err
	}
	if err := errors.Join(f.RemoveAll(to), f.MkdirAll(to, 0o700)); err != nil {
		return fmt.Errorf("creating %s: %w", to, err)
	}
	for _, file := range list {
		create := vfs.Copy
		if strings.HasSuffix(file.name, ".sst") {
			create = vfs.LinkOrCopy
		}
		if err := create(f.FS, f.PathJoin(from, file.name), f.PathJoin(to, file.name)); err != nil {
			return fmt.Errorf("adding %s to %s: %w", file.name, to, err)
		}
	}
	return f.syncDir(to)
}

// removeReceived removes the received data that the table on disk already contains.
func (s *SnapshotStore) removeReceived(applied uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range s.list {
		snap := &s.list[i]
		if snap.received == "" || snap.Index > applied {
			continue
		}
		for _, name := range []string{snap.received, checksumFile} {
			if err := s.files.RemoveAll(s.files.PathJoin(s.dir(snap.ID), name)); err != nil {
				s.log.Warn("could not remove the data of a restored snapshot", "id", snap.ID, "error", err)
			}
		}
		snap.received = ""
	}
}
