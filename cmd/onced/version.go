package main

import (
	"cmp"
	"fmt"
	"runtime"
	"runtime/debug"
	"sync"

	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/fsm"
)

// A release build sets these with -ldflags "-X main.version=v1.2.3 -X main.commit=...". Other builds use what the Go
// toolchain has recorded.
var version, commit string

// build returns the version and the commit of this binary.
var build = sync.OnceValues(func() (string, string) {
	version, commit := version, commit
	if info, ok := debug.ReadBuildInfo(); ok {
		settings := map[string]string{}
		for _, s := range info.Settings {
			settings[s.Key] = s.Value
		}
		version, commit = cmp.Or(version, info.Main.Version), cmp.Or(commit, settings["vcs.revision"])
		if settings["vcs.modified"] == "true" {
			commit += " with changes"
		}
	}
	return cmp.Or(version, "unknown"), cmp.Or(commit, "unknown")
})

type versionCommand struct{}

// Run prints the version.
func (*versionCommand) Run(a *cli.App) error {
	version, commit := build()
	_, err := fmt.Fprintf(a.Stdout, "onced %s\ncommit %s\ngo %s %s/%s\nfeature level %d\n",
		version, commit, runtime.Version(), runtime.GOOS, runtime.GOARCH, fsm.Version)
	return err
}
