//go:build slow

package testenv

import (
	"os/exec"
	"strings"
	"testing"
)

// TestResultIsNotCached runs the real go test, because avoidTestCache depends on its internals.
// TestNothing is the control, whose result must be cached.
func TestResultIsNotCached(t *testing.T) {
	Programs(t, "go")
	for test, wantCached := range map[string]bool{"TestNothing": true, "TestWithProgram": false} {
		var out []byte
		for range 2 {
			var err error
			if out, err = exec.Command("go", "test", "-vet=off", "./testdata/cache", "-run", test).CombinedOutput(); err != nil {
				t.Fatalf("%v\n%s", err, out)
			}
		}
		if strings.Contains(string(out), "(cached)") != wantCached {
			t.Errorf("the second run of %s prints %s", test, out)
		}
	}
}
