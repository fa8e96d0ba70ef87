package setupcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/cmd/onced/internal/config"
	"github.com/onced/onced/cmd/onced/internal/secretfile"
	"github.com/onced/onced/gateway"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/internal/remote"
	"github.com/onced/onced/internal/usertext"
)

// caller asks the cluster as a service would.
type caller struct {
	cli.ClusterFlags
	routes *routes.Config // nil for a library
	secret usertext.Secret
}

// caller returns that of a service's folder, but with the cluster's current ID and addresses.
func (s *setup) caller(f folder) (caller, error) {
	c := caller{ClusterFlags: *s.connection(valueOf(f.files[serviceFile], "ONCED_TOKEN"))}
	if f.files[gatewayFile] == nil {
		return c, nil
	}
	file, err := config.ReadRouteFile(s.path(f.service, gatewayFile))
	if err != nil {
		return c, err
	}
	secret, err := secretfile.Parse(f.files[secretFile])
	c.routes, c.secret = new(file.Block()), secret.Gateway
	return c, err
}

func (c caller) reaches(ctx context.Context) bool {
	c.routes = nil
	silent, err := c.ask(ctx, nil)
	return silent == nil && err == nil
}

// ask returns an error if the cluster refuses the routes in place of old, which can be nil. It activates none.
// If the cluster does not answer the service, silent says why.
func (c caller) ask(ctx context.Context, old *routes.Config) (silent, err error) {
	settings, err := c.ClientConfig()
	if err != nil {
		return nil, err
	}
	settings.Service, settings.Timeout, settings.TryTimeout = onced.DefaultService, 2*cli.ReadTimeout, cli.ReadTimeout/2
	cluster, err := remote.New(settings)
	if err != nil {
		return nil, err
	}
	defer cluster.Close(ctx)
	list, silent := cluster.ListRoutes(ctx)
	if silent != nil || c.routes == nil {
		return silent, nil
	}
	p := gateway.Preview{Old: *cmp.Or(old, c.routes), Next: *c.routes, Routes: cluster, Secret: routes.SecretSearch{File: c.secret, Records: cluster}}
	err = p.Ask(ctx, list)
	if hidden, ok := errors.AsType[*gateway.HiddenKeysError](err); ok {
		return nil, fmt.Errorf("%w. Undo the change, or see its consequences and accept it with: onced routes accept %s",
			err, strings.Join(hidden.Digests, " "))
	}
	return nil, err
}
