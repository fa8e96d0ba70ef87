package disk

import (
	"errors"
	"io"
	"testing"
)

// slowFile ends each sync with the next error from its channel.
type slowFile struct {
	io.Writer
	results chan error
}

func (f slowFile) Sync() error { return <-f.results }

func TestWriterContinuesDuringSync(t *testing.T) {
	file := slowFile{io.Discard, make(chan error)}
	w := &Writer{File: file}
	write := func(mib int) error {
		for range mib {
			if _, err := w.Write(make([]byte, 1<<20)); err != nil {
				return err
			}
		}
		return nil
	}
	broken := errors.New("broken disk")
	for _, step := range []struct {
		mib    int
		result error
	}{{16, nil}, {8, broken}} {
		if err := write(step.mib); err != nil {
			t.Fatal(err)
		}
		file.results <- step.result // Exactly one sync has begun, and has not blocked the writes.
	}
	if err := w.Wait(); err != broken {
		t.Errorf("Wait returned %v after a failed sync", err)
	}
	if err := write(1); err != broken {
		t.Errorf("Write returned %v after a failed sync", err)
	}
}
