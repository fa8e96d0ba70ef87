//go:build e2e

package packaging

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// signingProject returns a project with two key pairs, a clone, and the directory bin for the PATH of buildSigned.
// That directory lacks Maven, so the build is fast.
func signingProject(t *testing.T) shell {
	require(t, "openssh-client", "sh", "-c", "command -v ssh-keygen")
	s := newProject(t).with("SSH_AUTH_SOCK=", "RELEASE="+releaseTool(t))
	s.run(t, `git clone "$1" clone
		mkdir bin && ln -s "$(command -v git)" "$(command -v ssh-keygen)" bin
		for key in release-key other-key; do ssh-keygen -q -t ed25519 -N '' -f $key; done`, repository(t))
	return s
}

// buildSigned is a script that builds a release with the key $1.
const buildSigned = `PATH=$PWD/bin && cd clone && "$RELEASE" --clients-only --signing-key "$1" 1.3.0`

func TestSignature(t *testing.T) {
	begin(t)
	require(t, "coreutils", "sha256sum", "--version")
	builder := signingProject(t)
	builder.run(t, buildSigned, "../release-key")
	// A user's shell continues after a command has failed.
	verify := "set +e\n" + strings.ReplaceAll(documented(t, "Verify the signature"), "/path/to", builder.dir)

	const changeFile, signAgain = "echo >>onced-1.3.0.tgz\n", "rm SHA256SUMS.sig; ssh-keygen -Y sign "
	for _, c := range []struct{ name, change, wantError string }{
		{"all files", "", ""},
		{"some files", "rm *.whl", ""},
		{"changed file", changeFile, "onced-1.3.0.tgz: FAILED"},
		{"changed checksums", changeFile + "sha256sum onced-* >SHA256SUMS", "Could not verify signature"},
		{"another key", signAgain + `-f "$1/other-key" -n onced-release SHA256SUMS`, "Could not verify signature"},
		{"another purpose", signAgain + `-f "$1/release-key" -n file SHA256SUMS`, "Could not verify signature"},
		{"no signature", "rm SHA256SUMS.sig", "Could not verify signature"},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newProject(t).with("LC_ALL=C")
			s.run(t, `cp "$1"/clone/dist/1.3.0/* .`+"\n"+c.change, builder.dir)
			out, err := s.try(verify)
			if c.wantError != "" {
				wantError(t, err, c.wantError)
			} else if err != nil || !strings.Contains(out, "onced-1.3.0.tgz: OK") {
				t.Errorf("got %q, %v, want a verified file", out, err)
			}
		})
	}
}

func TestFailedSigningLeavesNoRelease(t *testing.T) {
	begin(t)
	for _, c := range []struct {
		name, setup, key, wantError string
		wantBuild                   bool
	}{
		{name: "unset variable", key: "", wantError: "the path is empty"},
		{name: "not a key", key: "LICENSE", wantError: "signing with"},
		{name: "only the public key", setup: "rm release-key", key: "../release-key.pub", wantError: "signing with"},
		{name: "no ssh-keygen", setup: "rm bin/ssh-keygen", key: "../release-key", wantError: "executable file not found"},
		{name: "key is lost during the build", setup: `printf '#!/bin/sh\n: >../release-key' >bin/mvn; chmod +x bin/mvn`,
			key: "../release-key", wantError: "signing with", wantBuild: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := signingProject(t)
			s.run(t, c.setup)
			_, err := s.try(buildSigned, c.key)
			wantError(t, err, c.wantError)
			if built := strings.Contains(err.Error(), "RELEASE_NOTES.md"); built != c.wantBuild {
				t.Errorf("the build has started: %t, want %t\n%v", built, c.wantBuild, err)
			}
			if left, _ := os.ReadDir(filepath.Join(s.dir, "clone/dist")); len(left) > 0 { // dist may be missing.
				t.Errorf("dist contains %v", left)
			}
		})
	}
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Fatalf("got the error %v, want one with %q", err, text)
	}
}
