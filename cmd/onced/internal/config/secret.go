package config

import (
	"fmt"

	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/internal/oserr"
	"github.com/onced/onced/internal/textfile"
)

// minSecret is the length of the shortest secret that any release has accepted, in bytes.
const minSecret = 16

// readSecret returns the secret in a file, or none if path is empty. It accepts one that is easy to guess, because a
// gateway must keep the secret that its records were written with.
func readSecret(setting, path string) (textfile.Secret, error) {
	if path == "" {
		return textfile.Secret{}, nil
	}
	secret, err := textfile.ReadSecret(path)
	if err != nil {
		return secret, fmt.Errorf("%s: %w", setting, oserr.Explain(err))
	}
	if len(secret.Value) < minSecret && len(secret.Verbatim) >= minSecret { // What looks like a comment can be part of a passphrase.
		secret = textfile.Secret{Value: secret.Verbatim}
	}
	if len(secret.Value) < minSecret {
		return secret, fmt.Errorf("%s: %w", setting, peer.CheckSecret(secret.Value))
	}
	return secret, nil
}

// readClusterSecret is like readSecret, but refuses a secret that is easy to guess.
func readClusterSecret(path string) (textfile.Secret, error) {
	secret, err := readSecret("cluster_secret_file", path)
	if err != nil || path == "" {
		return secret, err
	}
	if err := peer.CheckSecret(secret.Value); err != nil && peer.CheckSecret(secret.Verbatim) != nil {
		return secret, fmt.Errorf("cluster_secret_file: %w; if gateways have used this secret, keep it as their gateway_secret_file, "+
			"or retries will not find their records", err)
	}
	return secret, nil
}
