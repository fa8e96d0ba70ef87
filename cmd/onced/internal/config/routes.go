package config

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/usertext"
)

// RouteFile is the part of the file of a node or a gateway that determines the IDs of keys.
type RouteFile struct {
	path                         string
	gateway                      routes.Config
	gatewaySecret, clusterSecret string // the names of their files
}

// ReadRouteFile reads a RouteFile. It ignores all other settings, so that their files do not have to exist on this machine.
func ReadRouteFile(path string) (*RouteFile, error) {
	var file struct {
		Gateway           *routes.Config `yaml:"gateway"`
		GatewaySecretFile string         `yaml:"gateway_secret_file"`
		ClusterSecretFile string         `yaml:"cluster_secret_file"`
		Others            map[string]any `yaml:",inline"`
	}
	if _, err := merge(path, &file, file, func(string) bool { return false }); err != nil {
		return nil, err
	}
	g := file.Gateway
	if g == nil {
		return nil, errors.New("--config: set it to the file with the gateway block")
	}
	g.ProbeHeaders = nil
	return &RouteFile{path, *g, file.GatewaySecretFile, file.ClusterSecretFile}, nil
}

// Block returns the gateway block, without the values of lookup_headers.
func (f *RouteFile) Block() routes.Config { return f.gateway }

// HasOwnSecret reports whether the file sets gateway_secret_file.
func (f *RouteFile) HasOwnSecret() bool { return f.gatewaySecret != "" }

// TenantSecret returns the gateway's secret, or none if its tenants do not depend on one. copyFile is a copy of it, or "".
func (f *RouteFile) TenantSecret(copyFile string) (usertext.Secret, error) {
	switch {
	case !routelist.TenantUsesSecret(f.gateway.Tenant):
		return usertext.Secret{}, nil
	case f.HasOwnSecret():
		return chooseSecret("gateway_secret_file", f.gatewaySecret, copyFile)
	}
	return chooseSecret("cluster_secret_file", f.clusterSecret, copyFile)
}

// Compile returns the account and the routes for a secret, which can be nil.
func (f *RouteFile) Compile(secret []byte) (*routes.Settings, error) {
	settings, err := routes.Compile(f.gateway.WithoutFiles(), secret)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", f.path, err)
	}
	return settings, nil
}

// chooseSecret returns the secret in the file of a setting or, if that cannot be read, in the file of the flag.
func chooseSecret(setting, settingFile, flagFile string) (none usertext.Secret, _ error) {
	fromFlag, err := readSecret("--gateway-secret-file", flagFile)
	if err != nil {
		return none, err
	}
	secret, err := readSecret(setting, settingFile)
	switch {
	case secret.Value == nil && fromFlag.Value != nil:
		return fromFlag, nil
	case err != nil:
		return none, fmt.Errorf("%w; set --gateway-secret-file to a copy of that file", err)
	case secret.Value == nil:
		return none, errors.New("--gateway-secret-file: account: authorization or cookie:NAME requires the gateway's secret, and --config names none; " +
			"use the gateway's own secret if it has one, and otherwise the cluster's")
	case fromFlag.Value != nil && !bytes.Equal(secret.Value, fromFlag.Value):
		return none, fmt.Errorf("--gateway-secret-file: the secret differs from %s in --config; "+
			"remove the flag, or set gateway_secret_file in --config to the secret that the gateway uses", setting)
	}
	return secret, nil
}
