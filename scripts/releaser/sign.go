package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

// signatureNamespace keeps a signature that the key has made for another purpose, such as a commit, from passing as that
// of a release. Users name it when they verify.
const signatureNamespace = "onced-release"

// checkSigningKey signs an empty file, so that an unusable key or a missing ssh-keygen fails before the build.
func (r *release) checkSigningKey(ctx context.Context) error {
	path := filepath.Join(r.work, "key-check")
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		return err
	}
	return r.sign(ctx, path)
}

// sign writes the signature of a file to path.sig. Without a signing key, it does nothing.
func (r *release) sign(ctx context.Context, path string) error {
	if r.signingKey == "" {
		return nil
	}
	cmd := exec.CommandContext(ctx, "ssh-keygen", "-q", "-Y", "sign", "-f", r.signingKey, "-n", signatureNamespace, path)
	cmd.Stdin, cmd.Stderr = os.Stdin, os.Stderr // ssh-keygen asks for a passphrase only if its input is a terminal.
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("signing with %s: %w; --signing-key needs an SSH key with its passphrase, and ssh-keygen of OpenSSH 8.2 or later", r.signingKey, err)
	}
	return nil
}
