//go:build e2e && long

package packaging

import "testing"

// TestBuildFromClone is long, because it compiles onced again.
func TestBuildFromClone(t *testing.T) {
	begin(t)
	s := newProject(t).with("GOFLAGS=-buildvcs=auto") // Go's default, which a developer may have changed
	s.run(t, `git clone "$1" .`, repository(t))
	wantVersion(t, s.run(t, documented(t, "Build from a clone")))
}

// TestGoInstallFromGit is long, because it compiles all dependencies again.
func TestGoInstallFromGit(t *testing.T) {
	begin(t)
	s, setup := gitProject(t)
	installCommand(t, s, setup)
}
