package client

import (
	"path"
	"runtime"
	"strings"
	"sync"
)

// caller is a function on the stack.
type caller struct {
	pkg, name string // the import path, and the rest of the function's name
	dir       string // of the source file
}

// knownCallers has the *caller of each address. Resolving an address takes too long to repeat it for each request.
var knownCallers sync.Map

// callers yields the nearest functions on the stack.
func callers(yield func(*caller) bool) {
	var stack [64]uintptr
	for _, address := range stack[:runtime.Callers(2, stack[:])] {
		if !yield(callerAt(address)) {
			return
		}
	}
}

func callerAt(address uintptr) *caller {
	if known, ok := knownCallers.Load(address); ok {
		return known.(*caller)
	}
	frame, _ := runtime.CallersFrames([]uintptr{address}).Next()
	parent, last := path.Split(frame.Function)
	pkg, name, _ := strings.Cut(last, ".")
	c := &caller{pkg: parent + pkg, name: name, dir: path.Dir(frame.File)}
	knownCallers.Store(address, c)
	return c
}

// panicking reports whether the caller runs in a function that was deferred, and that a panic has started. This
// remains true after the function has called recover.
func panicking() bool {
	for c := range callers {
		if c.pkg == "runtime" && c.name == "gopanic" {
			return true
		}
	}
	return false
}
