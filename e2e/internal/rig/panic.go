//go:build e2e

package rig

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// PanicKey is the key at which the build of MainWithFaults panics.
const PanicKey = "planted-panic"

// plantPanic returns an overlay with which the state machine panics when it writes PanicKey.
func plantPanic(dir string) (map[string]string, error) {
	const write = "r.Tx.PutRow(id, old, row)"
	file, err := filepath.Abs(Root + "/cluster/applier.go")
	if err != nil {
		return nil, err
	}
	source, err := os.ReadFile(file)
	before, after, found := strings.Cut(string(source), write)
	if !found {
		return nil, errors.Join(err, fmt.Errorf("%s does not contain %s", file, write))
	}
	planted := filepath.Join(dir, "applier.go")
	source = fmt.Appendf(nil, `%s%s; if id.Key == %q { panic("a planted bug") }%s`, before, write, PanicKey, after)
	return map[string]string{file: planted}, os.WriteFile(planted, source, 0o600)
}
