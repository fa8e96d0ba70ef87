package main

import (
	"cmp"
	"fmt"
	"runtime"
	"runtime/debug"
	"strings"
	"sync"

	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/admin"
)

// A release build sets these with -ldflags "-X main.version=v1.2.3 -X main.commit=...". Other builds have the version
// [admin.Version], and the commit that the Go toolchain has recorded.
var version, commit string

// build returns the version and the commit of this binary.
var build = sync.OnceValues(func() (string, string) {
	commit := commit
	if info, ok := debug.ReadBuildInfo(); ok {
		settings := map[string]string{}
		for _, s := range info.Settings {
			settings[s.Key] = s.Value
		}
		commit = cmp.Or(commit, settings["vcs.revision"])
		// After go install without a tag, only the end of the module's pseudo-version names the commit.
		if parts := strings.Split(info.Main.Version, "-"); len(parts) == 3 {
			commit = cmp.Or(commit, parts[2])
		}
		if settings["vcs.modified"] == "true" {
			commit += " with changes"
		}
	}
	return cmp.Or(version, admin.Version), cmp.Or(commit, "unknown")
})

type versionCommand struct{}

// Run prints the version.
func (*versionCommand) Run(a *cli.App) error {
	version, commit := build()
	_, err := fmt.Fprintf(a.Stdout, "onced %s\ncommit %s\ngo %s %s/%s\nfeature level %d\n",
		version, commit, runtime.Version(), runtime.GOOS, runtime.GOARCH, fsm.Version)
	return err
}
