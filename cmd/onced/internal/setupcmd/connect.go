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
	Service string   `arg:"" help:"Name of the service."`
	Address []string `arg:"" optional:"" help:"IP address or host name of each machine that runs the service and a gateway."`

	Private   bool     `xor:"keys" env:"-" help:"Give the service its own keys and orders. A further service needs this flag or --share."`
	Share     string   `xor:"keys" env:"-" placeholder:"NAME" help:"Use the keys and orders of this service. Programs that pay or ship the same orders must share."`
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
		"Machines": strings.Join(c.Address, ", "), "Header": len(c.AuthProxy) > 0, "Private": c.Private, "Share": c.Share,
	}))
	return err
}

// alreadyConnected is the advice for a service that has keys.
const alreadyConnected = "a new secret or tenant would hide its keys from retries. After a restore, use onced reconnect"

// files returns the files that change.
func (c *Connect) files(ctx context.Context, s *setup, isNew bool) (files, error) {
	routes := s.routes(ctx)
	if err := c.check(s, routes, isNew); err != nil {
		return nil, err
	}
	f, nodeFiles := files{}, files{}
	table, err := s.readTokens(nodeFiles)
	if err != nil {
		return nil, err
	}
	l := layout{s.layout.root, cmp.Or(c.Instance, s.layout.instance)}
	if err := checkInstance(l.instance); err != nil {
		return nil, err
	}
	var variables []byte
	var credential tokens.Credential
	if isNew {
		ca, err := readFile(s.path("ca.crt"))
		if err == nil {
			credential, err = c.credential(s, table.Credentials(), routes)
		}
		if err != nil {
			return nil, err
		}
		f = nodeFiles
		s.addService(f, credential, l, ca)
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
		credential.Tenant = s.tenantOf(c.Service, table)
	}
	if c.Config == "" {
		return f, nil
	}
	f[c.Service+"/gateway-token"] = []byte(valueOf(variables, "ONCED_TOKEN") + "\n")
	return f, c.addGateway(f, s, l, credential.Tenant, table)
}

// check returns an error unless the arguments fit together, and the service lacks what they would create.
func (c *Connect) check(s *setup, routes []routelist.RouteState, isNew bool) error {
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
	if !isNew && (c.Private || c.Share != "") {
		return fmt.Errorf("%s is already connected, and keeps its keys; repeat the command without --private or --share", c.Service)
	}
	if !isNew && c.Config == "" && c.Instance == 0 {
		return fmt.Errorf("%s is already connected, and %s is ready for a library; to add a gateway, set --config", c.Service, dir)
	}
	if slices.ContainsFunc(routes, func(r routelist.RouteState) bool { return r.Service == c.Service }) {
		return fmt.Errorf("the cluster already has routes of %s, and %s with the current setup folder", c.Service, alreadyConnected)
	}
	return nil
}

// routes returns those that the cluster knows, even if an older copy of the setup folder lacks their service. It returns
// none if the cluster does not respond, because a service can be connected before the nodes run.
func (s *setup) routes(ctx context.Context) (routes []routelist.RouteState) {
	token, _ := usertext.Word(s.path("operator-token")) // Without it, the calls fail.
	nodes, _ := s.connection(token).NodeAPIs()
	lists, _ := cli.GetAll[routelist.RouteList](ctx, nodes, "/v1/routes")
	for _, list := range lists {
		routes = append(routes, list.Routes...)
	}
	return routes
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

// readTokens adds the tokens file of each node to f, and returns the tokens of the last one. They should all have the same.
func (s *setup) readTokens(f files) (table *tokens.Table, err error) {
	for _, n := range s.nodes {
		name := n.Name + "/tokens"
		if f[name], err = readFile(s.path(name)); err != nil {
			return nil, err
		}
		if table, err = tokens.Parse(f[name]); err != nil {
			return nil, fmt.Errorf("%s:%w", s.path(name), err)
		}
	}
	return table, nil
}

// addToken adds a token to the nodes' tokens files in f, and returns the content of a file with that token. A token that
// the cluster stores would stop working without a majority. The credential must be valid.
func (s *setup) addToken(f files, c tokens.Credential) []byte {
	token, _, err := tokens.New(c.Tenant, c.Roles, c.Name)
	if err != nil {
		panic(err)
	}
	for _, n := range s.nodes {
		f[n.Name+"/tokens"] = appendLine(f[n.Name+"/tokens"], c.Line(token))
	}
	return []byte(token + "\n")
}

// addService adds the files that a library needs to f. The service has the name of its credential.
func (s *setup) addService(f files, c tokens.Credential, l layout, ca []byte) {
	token := bytes.TrimSpace(s.addToken(f, c))
	f[c.Name+"/"+serviceFile] = s.forCaller(render(serviceFile, values{"Service": c.Name, "Layout": l, "Token": string(token)}))
	f[c.Name+"/ca.crt"] = ca
}
