package store

import (
	"runtime"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// TestWritesYield writes a file while another goroutine waits for the only processor.
func TestWritesYield(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	file, err := yieldingFS{FS: vfs.NewMem()}.Create("file", vfs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}
	const writes = 1000
	var turns atomic.Int64
	var stop atomic.Bool
	done := make(chan struct{})
	go func() {
		defer close(done)
		for !stop.Load() {
			turns.Add(1)
			runtime.Gosched()
		}
	}()
	for range writes {
		if _, err := file.Write(make([]byte, 100)); err != nil {
			t.Fatal(err)
		}
	}
	got := turns.Load()
	stop.Store(true)
	<-done
	if got < writes/2 {
		t.Errorf("another goroutine ran %d times during %d writes, expected about once for each write", got, writes)
	}
}
