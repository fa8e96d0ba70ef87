package setupcmd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/onced/onced/gateway/routes"
)

// addGateway gives d the files for the service's gateways, for HAProxy, and for Prometheus.
func (c *Connect) addGateway(ctx context.Context, d *draft) error {
	if len(d.Machines) == 0 {
		return errors.New("a gateway needs the address of at least one machine; to end the service, use onced retire")
	}
	health := d.healthAddresses(d.service.layout)
	for _, address := range health {
		if err := d.checkUnused(c.Service, address); err != nil {
			return err
		}
	}
	d.files[d.targetsFile(c.Service)] = d.targets("onced-gateway", health)
	next, err := d.caller(d.service)
	if err != nil {
		return err
	}
	old := next.routes
	if c.Config != "" {
		if next.routes, err = c.setRoutes(d); err != nil {
			return err
		}
		if old != nil { // If the cluster does not answer, install asks again.
			_, err = next.ask(ctx, old)
		}
	}
	if err == nil {
		d.files[haproxyFile(c.Service)], err = c.proxy(d, next.routes.WithoutFiles(), old == nil)
	}
	return err
}

// setRoutes gives the service's folder the routes in --config, and returns them.
func (c *Connect) setRoutes(d *draft) (*routes.Config, error) {
	f, l := d.service.files, d.service.layout
	r, err := readRoutes(c.Config, c.Service, l)
	if err == nil {
		d.copied, err = r.copyFiles(f, l)
	}
	if err == nil && f[secretFile] == nil {
		f[secretFile], err = d.gatewaySecret(d.tenant, d.table, r.settings)
	}
	if err != nil {
		return nil, err
	}
	old := f[gatewayFile]
	if old == nil {
		f[gatewayFile] = d.forGateway(render(gatewayFile, values{"Layout": l}))
		f["gateway-token"] = []byte(valueOf(f[serviceFile], "ONCED_TOKEN") + "\n")
	}
	settings, _ := parseDocument(f[gatewayFile]) // readFolder has parsed it.
	settings.set("gateway", r.node)
	f[gatewayFile] = settings.bytes()
	written := blockDigest(f[gatewayFile])
	if old != nil && !c.Force && !slices.Contains([]string{d.Written, written}, blockDigest(old)) {
		return nil, fmt.Errorf("this would overwrite the routes in %s, which may have been edited there by hand; "+
			"copy any such edits to %s, and run the command again with --force",
			d.path(c.Service, gatewayFile), c.Config)
	}
	d.Routes, d.Written, d.Read = r.path, written, map[string]string{}
	for _, path := range append([]string{r.path}, d.copied...) {
		d.Read[path] = d.sourceDigest(path)
	}
	return r.block, nil
}

// checkUnused returns an error if another service has a gateway at the address. HAProxy would send it the new service's requests.
func (s *setup) checkUnused(service, address string) error {
	for _, other := range s.foldersWith(gatewayFile) {
		if targets, _ := readFile(s.path(s.targetsFile(other))); other != service && bytes.Contains(targets, []byte(`"`+address+`"`)) {
			return fmt.Errorf("%s already has a gateway at %s; to share the machine, set --instance to an unused number from 2 to 9", other, address)
		}
	}
	return nil
}

func (s *setup) targetsFile(service string) string {
	return s.prometheusFile("gateways-" + service + ".json")
}
