//go:build e2e && slow && linux

// Package sizes sends large input that is inside all limits to processes that have 512 MiB, while payments run.
// Each test logs the peak of memory and the CPU time. This command repeats them with ten times the input:
//
//	go test -tags e2e,slow -v -timeout 1h ./e2e/sizes -scale 10
package sizes

import (
	"flag"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
)

var scale = flag.Int("scale", 1, "multiplies the size of each input")

func TestMain(m *testing.M) { rig.Main(m) }
