package main

import (
	"bytes"
	"maps"
	"runtime/pprof"
	"sync"
	"testing"
	"time"

	"github.com/google/pprof/profile"
)

func TestSerialStages(t *testing.T) {
	cpu := map[string]int64{"one": 10, "perFollower": 30, "handler": 99, "runtime.gcBgMarkWorker": 99, flushRoot: 5}
	idle := map[string]int64{"one": 1, "perFollower": 2, "handler": 1}
	busy := map[string]int64{"one": 1, "perFollower": 2, "handler": 17}
	want := map[string]time.Duration{"`one`": 10, "`perFollower`": 15, "flushing the table": 5}
	if got := serialStages(cpu, idle, busy, 2); !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

type worker struct{ started, stop chan struct{} }

func (w worker) work() {
	w.started <- struct{}{}
	<-w.stop
}

// TestByRoot verifies with a real profile that goroutines count for their own function, not for what started them.
func TestByRoot(t *testing.T) {
	w := worker{make(chan struct{}), make(chan struct{})}
	var workers sync.WaitGroup
	defer workers.Wait()
	defer close(w.stop)
	for range 2 {
		workers.Go(w.work)
		<-w.started
	}
	var b bytes.Buffer
	pprof.Lookup("goroutine").WriteTo(&b, 0)
	p, err := profile.Parse(&b)
	if err != nil {
		t.Fatal(err)
	}
	if got := byRoot(p); got["bench.worker.work"] != 2 {
		t.Errorf("got %v, want two workers", got)
	}
}
