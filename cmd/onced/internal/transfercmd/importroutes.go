package transfercmd

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/cmd/onced/internal/config"
	gatewayroutes "github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/httpapi/confine"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/stored"
)

// gatewayRoutes returns the settings with which the gateways look for the keys of an import. It refuses a file with other
// settings than the gateways have announced, because no retry would find its keys.
func (c *conversionFlags) gatewayRoutes(a *cli.App, f *importFlags) (*gatewayroutes.Settings, error) {
	file, err := config.ReadRouteFile(c.Config)
	if err != nil {
		return nil, cli.Refuse(err)
	}
	settings, err := file.Compile(nil)
	if err != nil {
		return nil, cli.Refuse(err)
	}
	var l routelist.RouteList
	var search gatewayroutes.SecretSearch
	if !f.DryRun {
		cluster, _, err := transferClient(a, f.ClusterFlags)
		if err != nil {
			return nil, err
		}
		defer cluster.Close(a.Ctx)
		services, err := f.Services(a)
		if err != nil {
			return nil, err
		}
		own := cmp.Or(f.ChosenService(), onced.DefaultService)
		switch services.Find(settings.Service) {
		case own:
		case "":
			if err := checkService(a, f.ClusterFlags, own, settings); err != nil {
				return nil, err
			}
		default:
			return nil, cli.Refuse(fmt.Errorf("--config: the file is for the service %s, not for %s", settings.Service, f.Service))
		}
		search.Records = confine.Keeper{Service: confine.Service(own), Next: cluster}
		if l, err = (confine.Routes{Service: confine.Service(own), Next: cluster}).ListRoutes(a.Ctx); err != nil {
			return nil, fmt.Errorf("reading the routes of the cluster: %w", a.CallError(err))
		}
	}
	if c.GatewaySecretFile != "" || file.HasOwnSecret() || !haveNoSecret(&l, settings) {
		if search.File, err = file.TenantSecret(c.GatewaySecretFile); err != nil {
			return nil, cli.Refuse(err)
		}
		secret := search.File.Value
		if secret != nil && !f.DryRun {
			if secret, err = search.Find(a.Ctx, settings, settings.Service, &l); err != nil {
				return nil, fmt.Errorf("finding out how the gateways read their secret: %w", a.CallError(err))
			}
		}
		if settings, err = file.Compile(secret); err != nil {
			return nil, cli.Refuse(err)
		}
	}
	for _, r := range describeRoutes(settings) {
		if err := checkAnnounced(&l, &r); err != nil {
			return nil, cli.Refuse(err)
		}
		if known := announced(&l, &r); len(known) > 0 && !slices.ContainsFunc(known, func(s *routelist.RouteState) bool { return !r.DropsGuard(&s.Route) }) {
			fmt.Fprintf(a.Stderr, "warning: the gateways have a guard on %s that --config lacks or changes, so it can be blind to the imported keys; "+
				"use the file that the gateways run with\n", cli.Printable(known[0].Title()))
		}
	}
	return settings, nil
}

// checkService refuses a file whose routes only the gateways of other services than own have announced.
func checkService(a *cli.App, flags cli.ClusterFlags, own string, settings *gatewayroutes.Settings) error {
	flags.UseAllServices()
	cluster, _, err := transferClient(a, flags)
	if err != nil {
		return err
	}
	defer cluster.Close(a.Ctx)
	all, err := cluster.ListRoutes(a.Ctx)
	if err != nil {
		return a.CallError(err)
	}
	var users []string
	for _, r := range describeRoutes(settings) {
		for _, s := range all.Routes {
			r.Private = s.Private
			if s.Name == r.Name && s.MayShareService(&r) {
				users = append(users, cmp.Or(s.Private, onced.DefaultService))
			}
		}
	}
	if users == nil || slices.Contains(users, own) {
		return nil
	}
	return cli.Refuse(fmt.Errorf("--service: the routes in --config belong to %s; if the file is for %s, set its service to that", users[0], own))
}

func describeRoutes(s *gatewayroutes.Settings) (all []routelist.Route) {
	for _, p := range s.Policies {
		if p.Protected() {
			all = append(all, s.Describe(p, s.Service))
		}
	}
	return all
}

// haveNoSecret reports whether the gateways of a file run without a secret. Those in the nodes can do so although the
// cluster has one.
func haveNoSecret(l *routelist.RouteList, settings *gatewayroutes.Settings) bool {
	var known []*routelist.RouteState
	for _, r := range describeRoutes(settings) {
		known = append(known, announced(l, &r)...)
	}
	if len(known) == 0 { // The file's routes are new, but a reload keeps the secret.
		service := cmp.Or(settings.Service, routelist.NodesService)
		known = cli.RoutesWhere(l, func(s *routelist.RouteState) bool { return s.Service == service && l.Running(s) })
	}
	return len(known) > 0 && !slices.ContainsFunc(known, func(s *routelist.RouteState) bool { return s.Setting(routelist.SettingSecret) != routelist.NoSecret })
}

// announced returns the settings with which gateways may handle the requests of r. It prefers those of a named service,
// and then those that are in use.
func announced(l *routelist.RouteList, r *routelist.Route) []*routelist.RouteState {
	all := cli.RoutesWhere(l, func(s *routelist.RouteState) bool {
		return s.Status == routelist.RouteActive && s.Name == r.Name && s.MayShareService(r)
	})
	for _, prefer := range []func(*routelist.RouteState) bool{func(s *routelist.RouteState) bool { return s.Named() && s.Service == r.Service }, l.Running} {
		if slices.ContainsFunc(all, prefer) {
			all = slices.DeleteFunc(all, func(s *routelist.RouteState) bool { return !prefer(s) })
		}
	}
	return all
}

// checkAnnounced returns an error if the cluster knows a route only with settings that look for its keys elsewhere.
func checkAnnounced(l *routelist.RouteList, r *routelist.Route) error {
	known := announced(l, r)
	if len(known) == 0 || slices.ContainsFunc(known, func(s *routelist.RouteState) bool { return !r.MovesKeys(&s.Route) }) {
		return nil
	}
	var changes []string
	for _, name := range r.Changes(&known[0].Route) {
		if name != routelist.SettingSecret || routelist.TenantUsesSecret(r.Setting("tenant")) { // Otherwise, the secret was not read.
			changes = append(changes, cli.Printable(routelist.DescribeChange(name, &known[0].Route, r)))
		}
	}
	return fmt.Errorf("--config: retries would not find the imported keys, because the file changes %s of %s: "+
		"use the file and the secret that the gateways run with, or first run a gateway with these settings and accept them; "+
		"if the file is for another service, set service in the files of both", strings.Join(changes, " and "), cli.Printable(known[0].Title()))
}

// importSettings imports the routes of an export, and warns about gateways that do not find its keys.
func (c *importFlags) importSettings(a *cli.App, routes []routelist.RouteState) error {
	if c.DryRun || len(routes) == 0 || a.Ctx.Err() != nil {
		return nil
	}
	cluster, _, err := transferClient(a, c.ClusterFlags)
	if err != nil {
		return err
	}
	defer cluster.Close(a.Ctx)
	before, err := cluster.ListRoutes(a.Ctx)
	for part := range slices.Chunk(routes, routelist.MaxClaims) {
		if err == nil {
			_, err = cluster.Import(a.Ctx, admin.ImportRequest{Routes: part})
		}
	}
	const effect = "the settings of the routes were not imported, so the cluster does not refuse a gateway that would miss the imported keys"
	if err != nil {
		return fmt.Errorf("%s: %s", effect, cli.ErrorLine(err))
	}
	for _, r := range routes {
		for _, s := range announced(&before, &r.Route) {
			if changes := s.Changes(&r.Route); len(changes) > 0 && !s.OnlyAddsGuards(&r.Route) {
				fmt.Fprintf(a.Stderr, "warning: %s has other settings here than in the export (%s), so its gateways can miss the imported keys; "+
					"compare them with onced routes --settings, and see docs/changes.md\n", cli.Printable(s.Title()), cli.Printable(stored.Options(strings.Join(changes, ", "))))
			}
		}
	}
	return nil
}
