package config

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/onced/onced/gateway/routes"
)

// ReadRoutes returns the account and the routes in the file of a node or a gateway. It ignores all other settings, so
// that their files do not have to exist on this machine. secretFile is a copy of the gateway's secret, or "".
func ReadRoutes(path, secretFile string) (*routes.Settings, error) {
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
	var secret []byte
	var err error
	switch {
	case g == nil:
		err = errors.New("--config: set it to the file with the gateway block")
	case g.Tenant != "authorization": // No other tenant depends on the secret.
	case file.GatewaySecretFile != "":
		secret, err = chooseSecret("gateway_secret_file", file.GatewaySecretFile, secretFile)
	default:
		secret, err = chooseSecret("cluster_secret_file", file.ClusterSecretFile, secretFile)
	}
	if err != nil {
		return nil, err
	}
	g.TLSCert, g.TLSKey, g.UpstreamCA, g.ProbeHeaders = "", "", "", nil
	settings, err := routes.Compile(*g, secret)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return settings, nil
}

// chooseSecret returns the secret in the file of a setting or, if that cannot be read, in the file of the flag.
func chooseSecret(setting, settingFile, flagFile string) ([]byte, error) {
	fromFlag, err := readSecret("--gateway-secret-file", flagFile)
	if err != nil {
		return nil, err
	}
	secret, err := readSecret(setting, settingFile)
	switch {
	case secret == nil && fromFlag != nil:
		return fromFlag, nil
	case err != nil:
		return nil, fmt.Errorf("%w; set --gateway-secret-file to a copy of that file", err)
	case secret == nil:
		return nil, errors.New("--gateway-secret-file: tenant: authorization requires the gateway's secret, and --config names none; " +
			"use the gateway's own secret if it has one, and otherwise the cluster's")
	case fromFlag != nil && !bytes.Equal(secret, fromFlag):
		return nil, fmt.Errorf("--gateway-secret-file: the secret differs from %s in --config; "+
			"remove the flag, or set gateway_secret_file in --config to the secret that the gateway uses", setting)
	}
	return secret, nil
}
