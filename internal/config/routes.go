package config

import (
	"errors"
	"fmt"

	"github.com/onced/onced/gateway/routes"
)

// ReadRoutes returns the account and the routes in the file of a node or a gateway. It ignores all other settings, so
// that their files do not have to exist on this machine. secretFile is required for tenant: authorization.
func ReadRoutes(path, secretFile string) (*routes.Settings, error) {
	var file struct {
		Gateway *routes.Config `yaml:"gateway"`
		Others  map[string]any `yaml:",inline"`
	}
	if _, err := merge(path, &file, file, func(string) bool { return false }); err != nil {
		return nil, err
	}
	g := file.Gateway
	switch {
	case g == nil:
		return nil, errors.New("--config: set it to the file with the gateway block")
	case g.Tenant == "authorization" && secretFile == "":
		return nil, errors.New("--gateway-secret-file: tenant: authorization requires the gateway's secret, which is the cluster's by default")
	}
	secret, err := readSecret("--gateway-secret-file", secretFile)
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
