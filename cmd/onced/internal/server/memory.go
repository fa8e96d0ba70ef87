package server

import (
	"math"
	"os"
	"runtime/debug"
	"syscall"

	"github.com/onced/onced/cmd/onced/internal/resources"
)

// LimitMemory makes the garbage collector work harder before the process reaches the memory limit of its container, its
// machine, or ulimit -d. Otherwise, the heap grows to twice of what is in use, and a process ends although its input is
// within limits such as max_body_memory. It does nothing if the environment configures the collector.
func LimitMemory() {
	if os.Getenv("GOGC") != "" || os.Getenv("GOMEMLIMIT") != "" {
		return
	}
	// The rest is for the program itself. For ulimit -d, the gaps in the heap count too.
	limit := min(math.MaxInt64, dataLimit()/8*5)
	if physical := resources.Read().MaxMemoryBytes; physical > 0 {
		limit = min(limit, physical/4*3+ballastSize) // The ballast counts only for the collector.
	}
	debug.SetMemoryLimit(int64(limit))
}

// dataLimit returns the limit of ulimit -d in bytes. Unlike the others, it also counts memory that is never written.
func dataLimit() uint64 {
	var data syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_DATA, &data) != nil {
		return math.MaxUint64
	}
	return uint64(data.Cur)
}
