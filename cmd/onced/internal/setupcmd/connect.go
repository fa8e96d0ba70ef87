package setupcmd

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/tokens"
	"github.com/onced/onced/internal/usertext"
)

// Connect is the command onced connect.
type Connect struct {
	Service string   `arg:"" help:"Name of the service, which is also the default tenant of its API token."`
	Address []string `arg:"" optional:"" help:"IP address or host name of each machine that runs the service and a gateway."`

	Config    string   `env:"-" placeholder:"FILE" help:"File with the gateway block, which names the routes and the account's source. Without it, the service uses only a library."`
	AuthProxy []string `placeholder:"IP,..." help:"Addresses or networks of the proxy that sets the header of 'account: header:NAME'. HAProxy removes that header from all other requests."`
	Instance  int      `placeholder:"N" help:"Number that selects the directory, user, and ports, if services share machines (the cluster's)."`
	SetupFlag
}

// Run writes the folder of a new service. If the service exists and has no gateway, Run can add one or change the instance.
func (c *Connect) Run(a *cli.App) error {
	s, err := openCluster(c.Setup)
	if err != nil {
		return cli.Refuse(err)
	}
	isNew := !exists(s.path(c.Service))
	f, err := c.files(a.Ctx, s, isNew)
	if err != nil {
		return cli.Refuse(err)
	}
	port := s.sitePort()
	if err := f.write(s.dir); err != nil {
		return err
	}
	_, err = a.Stdout.Write(render("connect.txt", values{
		"Dir": s.dir, "Service": c.Service, "New": isNew || c.Config == "", "Folders": s.folders(), "Gateway": c.Config != "", "Port": port,
		"Machines": strings.Join(c.Address, ", "), "Header": len(c.AuthProxy) > 0, "Shared": len(s.foldersWith(serviceFile)) > 1,
	}))
	return err
}

// alreadyConnected is the advice for a service that has keys.
const alreadyConnected = "a new secret or tenant would hide its keys from retries. After a restore, use onced reconnect"

// files returns the files that change.
func (c *Connect) files(ctx context.Context, s *setup, isNew bool) (files, error) {
	if err := c.check(ctx, s, isNew); err != nil {
		return nil, err
	}
	f := files{}
	l := layout{s.layout.root, cmp.Or(c.Instance, s.layout.instance)}
	if err := checkInstance(l.instance); err != nil {
		return nil, err
	}
	var variables []byte
	if isNew {
		ca, err := readFile(s.path("ca.crt"))
		if err == nil {
			err = s.readTokens(f, c.Service)
		}
		if err != nil {
			return nil, err
		}
		s.addService(f, c.Service, l, ca)
		variables = f[c.Service+"/"+serviceFile]
	} else {
		existing, err := readFolder(s.path(c.Service))
		if err != nil {
			return nil, err
		}
		if existing.clusterID != s.clusterID {
			return nil, fmt.Errorf("%s is for cluster %s; run onced reconnect first", s.path(c.Service), existing.clusterID)
		}
		if c.Instance == 0 {
			l = existing.layout
		}
		variables = bytes.ReplaceAll(existing.files[serviceFile], []byte(existing.layout.SettingsDir()+"/"), []byte(l.SettingsDir()+"/"))
		f[c.Service+"/"+serviceFile] = variables
	}
	if c.Config == "" {
		return f, nil
	}
	f[c.Service+"/gateway-token"] = []byte(valueOf(variables, "ONCED_TOKEN") + "\n")
	return f, c.addGateway(f, s, l)
}

// check returns an error unless the arguments fit together, and the service lacks what they would create.
func (c *Connect) check(ctx context.Context, s *setup, isNew bool) error {
	if err := checkServiceName(c.Service); err != nil {
		return err
	}
	dir := s.path(c.Service)
	hasGateway := exists(dir+"/"+gatewayFile) || exists(dir+"/"+secretFile)
	if hasGateway {
		return fmt.Errorf("%s is already connected, and %s. To change a route, edit %s/%s, and install the folder again. "+
			"If it has never run, see docs/cluster.md#start-over", c.Service, alreadyConnected, dir, gatewayFile)
	}
	if (c.Config == "") != (len(c.Address) == 0) {
		return errors.New("a gateway needs both --config and the addresses of the service's machines, and a library needs neither")
	}
	if !isNew && c.Config == "" && c.Instance == 0 {
		return fmt.Errorf("%s is already connected, and %s is ready for a library; to add a gateway, set --config", c.Service, dir)
	}
	if s.hasRoutes(ctx, c.Service) {
		return fmt.Errorf("the cluster already has routes of %s, and %s with the current setup folder", c.Service, alreadyConnected)
	}
	return nil
}

// hasRoutes reports whether the cluster knows a gateway of the service, which an older copy of the setup folder does not. It
// returns false if the cluster does not respond, because a service can be connected before the nodes run.
func (s *setup) hasRoutes(ctx context.Context, service string) bool {
	token, _ := usertext.Word(s.path("operator-token")) // Without it, the calls fail.
	nodes, _ := s.connection(token).NodeAPIs()
	lists, _ := cli.GetAll[routelist.RouteList](ctx, nodes, "/v1/routes")
	for _, list := range lists {
		if slices.ContainsFunc(list.Routes, func(r routelist.RouteState) bool { return r.Service == service }) {
			return true
		}
	}
	return false
}

var (
	serviceName = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9_-]{0,39}$`)
	likeNode    = regexp.MustCompile(`^n[0-9]`) // The loops in docs/production.md take such a folder for a node's.
)

// checkServiceName returns an error unless the name suits a folder, a token, a tenant, and HAProxy.
func checkServiceName(name string) error {
	if !serviceName.MatchString(name) {
		return fmt.Errorf("%.80q is not the name of a service; use a letter, and then up to 39 letters, digits, - and _", name)
	}
	if likeNode.MatchString(name) || slices.Contains([]string{"env", "operator", "operator-token", "prometheus"}, name) {
		return fmt.Errorf("the setup folder uses names like %s itself; choose another for the service", name)
	}
	return nil
}

// readTokens adds the tokens file of each node to f. It returns an error if the service already has a token.
func (s *setup) readTokens(f files, service string) error {
	for _, n := range s.nodes {
		path := s.path(n.Name, "tokens")
		content, err := readFile(path)
		if err != nil {
			return err
		}
		table, err := tokens.Parse(content)
		if err != nil {
			return fmt.Errorf("%s:%w", path, err)
		}
		if slices.ContainsFunc(table.Credentials(), func(c tokens.Credential) bool { return c.Name == service }) {
			return fmt.Errorf("%s already has a token in %s, and %s", service, path, alreadyConnected)
		}
		f[n.Name+"/tokens"] = content
	}
	return nil
}

// addToken adds a token to the nodes' tokens files in f, and returns the content of a file with that token. A token that
// the cluster stores would stop working without a majority. The name and the tenant must be valid.
func (s *setup) addToken(f files, name, tenant string, roles tokens.Roles) []byte {
	token, line, err := tokens.New(tenant, roles, name)
	if err != nil {
		panic(err)
	}
	for _, n := range s.nodes {
		f[n.Name+"/tokens"] = appendLine(f[n.Name+"/tokens"], line)
	}
	return []byte(token + "\n")
}

// addService adds the files that a library needs to f.
func (s *setup) addService(f files, name string, l layout, ca []byte) {
	token := bytes.TrimSpace(s.addToken(f, name, name, tokens.RoleGateway))
	f[name+"/"+serviceFile] = s.forCaller(render(serviceFile, values{"Service": name, "Layout": l, "Token": string(token)}))
	f[name+"/ca.crt"] = ca
}
