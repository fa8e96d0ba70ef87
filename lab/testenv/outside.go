package testenv

import (
	"flag"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"testing"
)

// repository returns the root of the repository.
func repository() string {
	_, here, _, _ := runtime.Caller(0)
	return filepath.Join(filepath.Dir(here), "..", "..")
}

// prepareForPrograms runs before a test uses another program.
var prepareForPrograms = sync.OnceFunc(func() {
	if testing.Testing() {
		avoidTestCache()
		useLockedPackages()
	}
})

// avoidTestCache keeps go test from caching the result, because the cache does not track the programs that a test starts.
// It removes the log of the files that the test has opened, without which go test caches nothing.
func avoidTestCache() {
	if !flag.Parsed() {
		flag.Parse()
	}
	if log := flag.Lookup("test.testlogfile"); log != nil {
		_ = os.Remove(log.Value.String()) // In TestMain, the log does not exist yet.
		_ = log.Value.Set("")
	}
}

// useLockedPackages selects the npm and Python packages that scripts/test has installed, unless the caller has selected others.
func useLockedPackages() {
	if os.Getenv("ONCED_NODE_MODULES") != "" {
		return
	}
	if dir, ok := installed("node"); ok {
		os.Setenv("ONCED_NODE_MODULES", filepath.Join(dir, "node_modules"))
	}
	if dir, ok := installed("python"); ok {
		os.Setenv("PATH", filepath.Join(dir, "bin")+string(filepath.ListSeparator)+os.Getenv("PATH"))
	}
}

// installed returns a directory of .packages, and reports whether its installation has finished.
func installed(name string) (dir string, ok bool) {
	dir = filepath.Join(repository(), ".packages", name)
	_, err := os.Stat(filepath.Join(dir, ".inputs"))
	return dir, err == nil
}
