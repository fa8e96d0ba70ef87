package config

import (
	"fmt"

	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/cmd/onced/internal/secretfile"
	"github.com/onced/onced/internal/disk"
	"github.com/onced/onced/internal/usertext"
)

// minSecret is the length of the shortest secret that any release has accepted, in bytes.
const minSecret = 16

// readSecret returns the gateways' secret in a file, or none if path is empty. It accepts one that is easy to guess, because a
// gateway must keep the secret that its records were written with.
func readSecret(setting, path string) (usertext.Secret, error) {
	file, err := readSecrets(setting, path)
	return file.Gateway, err
}

func readSecrets(setting, path string) (secretfile.File, error) {
	if path == "" {
		return secretfile.File{}, nil
	}
	file, err := secretfile.Read(path)
	if err != nil {
		return file, fmt.Errorf("%s: %w", setting, disk.Explain(err))
	}
	all := []*usertext.Secret{&file.Gateway}
	for i := range file.Cluster {
		all = append(all, &file.Cluster[i])
	}
	for _, secret := range all {
		if len(secret.Value) < minSecret && len(secret.Verbatim) >= minSecret { // What looks like a comment can be part of a passphrase.
			*secret = usertext.Secret{Value: secret.Verbatim}
		}
		if len(secret.Value) < minSecret {
			return file, fmt.Errorf("%s: %w", setting, peer.CheckSecret(secret.Value))
		}
	}
	return file, nil
}

// ReadClusterSecrets reads cluster_secret_file, unless path is empty. It refuses a secret for the cluster that is easy to guess.
func ReadClusterSecrets(path string) (secretfile.File, error) {
	file, err := readSecrets("cluster_secret_file", path)
	if err != nil {
		return file, err
	}
	for _, secret := range file.Cluster {
		if err := peer.CheckSecret(secret.Value); err != nil && peer.CheckSecret(secret.Verbatim) != nil {
			return file, fmt.Errorf("cluster_secret_file: %w; if gateways have used this secret, keep it as their gateway_secret_file, "+
				"or retries will not find their records", err)
		}
	}
	return file, nil
}

// readSecretFiles sets Secrets, Secret, and GatewaySecret.
func (s *Serve) readSecretFiles() (err error) {
	if s.Secrets, err = ReadClusterSecrets(s.ClusterSecretFile); err != nil {
		return err
	}
	if len(s.Secrets.Cluster) > 0 {
		s.Secret = s.Secrets.Cluster[0]
	}
	s.GatewaySecret = s.Secrets.Gateway
	if s.GatewaySecretFile != "" {
		s.GatewaySecret, err = readSecret("gateway_secret_file", s.GatewaySecretFile)
	}
	return err
}

// ClusterTLS returns the credentials of the cluster port, or nil for cleartext. A reload reads the secret's file again, and
// fails if check does.
func (s *Serve) ClusterTLS(check func(secretfile.File) error) (*peer.TLS, error) {
	if s.ClusterTLSCert != "" {
		return peer.FileTLS(s.ClusterTLSCert, s.ClusterTLSKey, s.ClusterTLSCA)
	}
	if s.ClusterSecretFile == "" {
		return nil, nil
	}
	reloading := false // The first call uses what Load has read, because the file can be a pipe.
	return peer.RotatingSecretTLS(func() (secrets []peer.Secret, err error) {
		file := s.Secrets
		if reloading {
			if file, err = ReadClusterSecrets(s.ClusterSecretFile); err == nil {
				err = check(file)
			}
		}
		reloading = true
		for _, secret := range file.Cluster {
			secrets = append(secrets, peer.Secret(secret))
		}
		return secrets, err
	}, s.NodeID)
}
