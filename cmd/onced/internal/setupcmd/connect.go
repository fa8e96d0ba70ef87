package setupcmd

import (
	"bytes"
	"cmp"
	"context"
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
	Address []string `arg:"" optional:"" help:"IP address or host name of each machine to add to the service."`

	Remove    []string `env:"-" placeholder:"ADDRESS,..." help:"Machines to remove from the service."`
	Private   bool     `xor:"keys" env:"-" help:"Give the service its own keys and orders. A further service needs this flag or --share."`
	Share     string   `xor:"keys" env:"-" placeholder:"NAME" help:"Use the keys and orders of this service. Programs that pay or ship the same orders must share."`
	Config    string   `env:"-" placeholder:"FILE" help:"File with the gateway block, which names the routes and the account's source. Without it, the service uses only a library."`
	AuthProxy []string `placeholder:"IP,..." help:"Addresses or networks of the proxy that sets the header of 'account: header:NAME'. HAProxy removes that header from all other requests."`
	Instance  int      `placeholder:"N" help:"Number that selects the directory, user, and ports, if services share machines (the cluster's)."`
	Force     bool     `env:"-" help:"Replace routes that may have been edited in the service's folder."`
	SetupFlag
}

// Run writes the folder of a new service, or changes the routes, the machines, or the instance of an existing one.
func (c *Connect) Run(a *cli.App) error {
	s, err := openCluster(c.Setup)
	if err == nil {
		err = checkServiceName(c.Service, exists(s.path(c.Service, serviceFile)))
	}
	if err != nil {
		return cli.Refuse(err)
	}
	d := draft{setup: s, files: files{}, isNew: !exists(s.path(c.Service))}
	if err := c.fill(a.Ctx, &d); err != nil {
		return cli.Refuse(err)
	}
	for name, content := range d.service.files {
		d.files[c.Service+"/"+name] = content
	}
	oldProxy, _ := readFile(s.path(haproxyFile(c.Service)))
	if err := s.save(d.files, "connect "+c.Service); err != nil {
		return err
	}
	deploy := "deploy " + c.Service
	if d.isNew {
		deploy = "deploy nodes " + c.Service
	}
	proxy, l := d.files[haproxyFile(c.Service)], d.service.layout
	_, err = a.Stdout.Write(render("connect.txt", values{
		"Dir": s.dir, "Service": c.Service, "Private": c.Private, "Share": c.Share, "Deploy": s.command(deploy), "Gateway": proxy != nil,
		"Machines": strings.Join(d.Machines, ", "), "Removed": strings.Join(c.Remove, ", "), "Header": len(c.AuthProxy) > 0,
		"Proxy": !bytes.Equal(proxy, oldProxy), "Port": portOf(proxy), "Layout": l, "Unit": l.numbered(gatewayProgram, "@"),
		"Copied": d.copied,
	}))
	return err
}

// draft is what connect is about to write.
type draft struct {
	*setup
	connection
	isNew   bool
	service folder
	files   files // outside of the service's folder
	table   *tokens.Table
	tenant  string   // of the service's token
	copied  []string // the files that the routes name
}

// alreadyConnected is the advice for a service that has keys.
const alreadyConnected = "a new secret or tenant would hide its keys from retries. After a restore or onced retire, use onced reconnect"

// fill applies the arguments to d.
func (c *Connect) fill(ctx context.Context, d *draft) (err error) {
	nodeFiles := files{}
	if d.table, err = d.readTokens(nodeFiles); err != nil {
		return err
	}
	if !d.isNew {
		if d.service, d.connection, err = d.readService(c.Service); err != nil {
			return err
		}
	}
	var routes []routelist.RouteState
	if d.service.files[secretFile] == nil {
		routes = d.routes(ctx)
	}
	if slices.ContainsFunc(routes, func(r routelist.RouteState) bool { return r.Service == c.Service }) {
		return fmt.Errorf("the cluster already has routes of %s, and %s with the current setup folder", c.Service, alreadyConnected)
	}
	if d.isNew {
		err = c.addService(d, nodeFiles, routes)
	} else {
		err = c.keepService(d)
	}
	if err = cmp.Or(err, d.change(c.Address, c.Remove)); err != nil {
		return err
	}
	if c.Config != "" || d.service.files[gatewayFile] != nil {
		err = c.addGateway(ctx, d)
	}
	d.service.files[connectionFile] = d.connection.bytes()
	return err
}

// addService gives d a new service, whose token goes into nodeFiles. routes are those of the cluster.
func (c *Connect) addService(d *draft, nodeFiles files, routes []routelist.RouteState) error {
	l := layout{d.layout.root, cmp.Or(c.Instance, d.layout.instance)}
	ca, err := readFile(d.path("ca.crt"))
	if err = cmp.Or(err, checkInstance(l.instance)); err != nil {
		return err
	}
	credential, err := c.credential(d.setup, d.table.Credentials(), routes)
	if err != nil {
		return err
	}
	d.files, d.tenant = nodeFiles, credential.Tenant
	d.service = folder{files: d.newService(nodeFiles, credential, l, ca), layout: l, service: c.Service}
	return nil
}

// keepService prepares d for a change of an existing service.
func (c *Connect) keepService(d *draft) error {
	old := d.service.layout
	l := layout{old.root, cmp.Or(c.Instance, old.instance)}
	switch {
	case c.Private || c.Share != "":
		return fmt.Errorf("%s is already connected, and keeps its keys; repeat the command without --private or --share", c.Service)
	case l != old && d.service.files[gatewayFile] != nil:
		return fmt.Errorf("--instance: %s already has gateways, which keep theirs. If it has never run, see docs/cluster.md#start-over", c.Service)
	}
	variables := d.service.files[serviceFile]
	d.service.files[serviceFile] = bytes.ReplaceAll(variables, []byte(old.SettingsDir()+"/"), []byte(l.SettingsDir()+"/"))
	d.service.layout, d.tenant = l, d.tenantOf(c.Service, d.table)
	return checkInstance(l.instance)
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
func checkServiceName(name string, exists bool) error {
	if !serviceName.MatchString(name) {
		return fmt.Errorf("%.80q is not the name of a service; use a letter, and then up to 39 letters, digits, - and _", name)
	}
	isReserved := likeNode.MatchString(name) || slices.Contains([]string{"env", "operator", "operator-token", "prometheus", allNodes, retiredDir}, name)
	if isReserved && !exists {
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

// newService adds a token to f, and returns the folder of its service, as a library needs it.
func (s *setup) newService(f files, c tokens.Credential, l layout, ca []byte) files {
	token := bytes.TrimSpace(s.addToken(f, c))
	return files{"ca.crt": ca, serviceFile: s.forCaller(render(serviceFile, values{"Service": c.Name, "Layout": l, "Token": string(token)}))}
}
