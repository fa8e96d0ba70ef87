package testenv

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// MemoryCap is the memory that a process of Capped can allocate, in bytes.
const MemoryCap = 512 << 20

// Capped returns the path of a program that runs binary under the MemoryCap, in the same process. An allocation past the
// cap ends it with "out of memory". The binary must be built without the race detector.
func Capped(t testing.TB, binary string) string {
	t.Helper()
	Programs(t, "sh")
	path := filepath.Join(t.TempDir(), filepath.Base(binary))
	script := fmt.Sprintf("#!/bin/sh\nulimit -d %d && exec '%s' \"$@\"\n", MemoryCap>>10, strings.ReplaceAll(binary, "'", `'\''`))
	if err := os.WriteFile(path, []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	return path
}
