package server

import (
	"fmt"
	"math"
	"net/http"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
	"syscall"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/config"
	"github.com/onced/onced/internal/intake"
	"github.com/onced/onced/internal/wire"
)

// LimitMemory makes the garbage collector work harder before the process reaches the memory limit of its container, its
// machine, or ulimit -d. Otherwise, the heap grows well beyond what is in use, and a process ends although its input is
// within limits such as max_body_memory. It does nothing if the environment configures the collector.
func LimitMemory() {
	if environmentSetsCollector() {
		return
	}
	// The rest is for the program itself. For ulimit -d, the gaps in the heap count too.
	limit := min(math.MaxInt64, dataLimit()/2)
	if physical := readResources().MaxMemoryBytes; physical > 0 {
		limit = min(limit, physical/4*3)
	}
	debug.SetMemoryLimit(int64(limit))
}

func environmentSetsCollector() bool { return os.Getenv("GOGC") != "" || os.Getenv("GOMEMLIMIT") != "" }

// minGarbage is how much the heap may grow between two collections, however small it is.
const minGarbage = 128 << 20

// paceCollector lets the heap grow by minGarbage or by a third between two collections, unless the environment configures
// the collector. By default, it doubles. A small heap would be collected many times per second, and a large one, most of
// which is the table's cache, would waste memory.
var paceCollector = sync.OnceFunc(func() {
	if !environmentSetsCollector() {
		setPace(struct{}{})
	}
})

// setPace sets the collector's percentage, and runs again after the next collection.
func setPace(struct{}) {
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(live)
	const smallestHeap = 16 << 20 // The heap of a starting process grows quickly, and the percentage applies to the next one.
	debug.SetGCPercent(int(max(33, 100*minGarbage/max(live[0].Value.Uint64(), smallestHeap))))
	runtime.AddCleanup(new(*byte), setPace, struct{}{})
}

// usableMemory returns the lowest limit for the memory of this process, or 0 if none is known.
func usableMemory() int64 {
	lowest := min(dataLimit(), math.MaxInt64)
	if physical := readResources().MaxMemoryBytes; physical > 0 {
		lowest = min(lowest, physical)
	}
	if os.Getenv("GOMEMLIMIT") != "" {
		lowest = min(lowest, uint64(debug.SetMemoryLimit(-1)))
	}
	if lowest == math.MaxInt64 {
		return 0
	}
	return int64(lowest)
}

// cacheSize returns the size of the table's cache. The setting and the usable memory can be 0.
func cacheSize(setting config.Bytes, memory int64) (int64, error) {
	switch {
	case setting == 0 && memory == 0:
		return 1 << 30, nil // The cache takes only what the keys need.
	case setting == 0:
		return max(memory/4, int64(config.MinCacheSize)), nil
	case memory != 0 && int64(setting) > memory/2:
		return 0, fmt.Errorf("cache_size: %s is more than half of the usable memory (the lowest limit of the machine, the container, ulimit -d, and GOMEMLIMIT); "+
			"use at most %s, or raise that limit", setting, config.Bytes(memory/2>>20<<20))
	}
	return int64(setting), nil
}

// dataLimit returns the limit of ulimit -d in bytes. Unlike the others, it also counts memory that is never written.
func dataLimit() uint64 {
	var data syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_DATA, &data) != nil {
		return math.MaxUint64
	}
	return uint64(data.Cur)
}

// limitHeads refuses requests with a long URL or many headers if those in flight take more than limit bytes. net/http
// limits only each request.
func limitHeads(next http.Handler, limit int64) http.Handler {
	const fieldBytes = 64 // what a header takes besides its text
	var heads intake.Budget
	heads.SetLimit(limit, true)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		size := len(r.RequestURI)
		for name, values := range r.Header {
			for _, value := range values {
				size += fieldBytes + len(name) + len(value)
			}
		}
		if size > intake.Small {
			hold := intake.Hold{Budget: &heads}
			defer hold.Release()
			if !hold.TryAdd(int64(size)) {
				// Otherwise, net/http would keep the request until its body has arrived.
				_ = http.NewResponseController(w).SetReadDeadline(time.Now())
				wire.WriteProblem(lastResponse{w}, onced.AsProblem(intake.ErrNoMemory), 0)
				return
			}
		}
		next.ServeHTTP(w, r)
	})
}
