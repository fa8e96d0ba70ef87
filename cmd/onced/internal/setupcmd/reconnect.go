package setupcmd

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/internal/admin"
)

// Reconnect is the command onced reconnect.
type Reconnect struct {
	Service string `arg:"" optional:"" help:"Name of a service whose folder is in the setup folder. Without one, all services. A retired one comes back."`
	SetupFlag
}

// Run gives the services' files the cluster's current ID and addresses, or undoes a retirement.
func (c *Reconnect) Run(a *cli.App) error {
	s, err := openCluster(c.Setup)
	if err != nil {
		return cli.Refuse(err)
	}
	services := s.services()
	if c.Service != "" {
		if retired, err := s.bringBack(c.Service); err != nil {
			return err
		} else if retired {
			fmt.Fprintf(a.Stdout, "%s is no longer retired. Next, run: %s\n", c.Service, s.command("deploy nodes "+c.Service))
			return nil
		}
		services = []string{c.Service}
	}
	var done []string
	var failures []error
	oldID := ""
	for _, service := range services { // One service must not keep the others from working again.
		f, id, err := s.reconnect(a, service)
		if err != nil {
			failures = append(failures, fmt.Errorf("%s was not reconnected: %w", service, err))
			continue
		}
		if err := s.save(f, "reconnect "+service); err != nil {
			return err
		}
		if done = append(done, service); id != s.clusterID {
			oldID = id
		}
	}
	if done == nil {
		return cli.Refuse(cmp.Or(errors.Join(failures...), fmt.Errorf("%s has no service", s.dir)))
	}
	_, err = a.Stdout.Write(render("reconnect.txt", values{
		"Services": strings.Join(done, ", "), "ID": s.clusterID, "OldID": oldID, "Deploy": s.command("deploy " + strings.Join(done, " ")),
	}))
	return errors.Join(append(failures, err)...)
}

// reconnect returns the files of a service that change, and its cluster's ID until now.
func (s *setup) reconnect(a *cli.App, service string) (_ files, oldID string, _ error) {
	dir := s.path(service)
	if !exists(dir + "/" + serviceFile) {
		return nil, "", fmt.Errorf("%s lacks the service's files, and a new secret or tenant would hide its keys; "+
			"from %s on one of its machines, copy %s", dir, s.layout.SettingsDir(), serviceFiles)
	}
	old, err := readFolder(dir)
	if err != nil {
		return nil, "", err
	}
	if !follows(s.clusterID, old.clusterID) {
		return nil, "", fmt.Errorf("it has its keys in cluster %s, and cluster %s is no restore of it, so all retries would run again; "+
			"restore a backup as in docs/production.md#restore-a-backup", old.clusterID, s.clusterID)
	}
	if err := s.checkToken(a.Ctx, valueOf(old.files[serviceFile], "ONCED_TOKEN")); err != nil {
		return nil, "", err
	}
	if c, err := s.caller(old); err == nil && old.clusterID != s.clusterID { // A backup can be older than a change of the routes.
		if _, err := c.ask(a.Ctx, nil); err != nil { // The machines can have other routes than the folder, which install checks.
			fmt.Fprintf(a.Stderr, "warning: if the gateways run the routes in %s: %s\n", dir, cli.ErrorLine(err))
		}
	}

	// serviceFile is written last, so that an interrupted command still finds the old ID in it.
	f := files{service + "/" + serviceFile: s.forCaller(old.files[serviceFile])}
	if settings := old.files[gatewayFile]; settings != nil {
		f[service+"/"+gatewayFile] = s.forGateway(settings)
	}
	if proxy, err := readFile(s.path(haproxyFile(service))); err == nil {
		f[haproxyFile(service)] = bytes.ReplaceAll(proxy, []byte(old.clusterID), []byte(s.clusterID))
	}
	return f, old.clusterID, nil
}

// checkToken returns an error unless the cluster runs, and accepts a service's token.
func (s *setup) checkToken(ctx context.Context, token string) error {
	nodes, err := s.connection(token).NodeAPIs()
	if err != nil {
		return err
	}
	statuses, errs := cli.GetAll[admin.ClusterStatus](ctx, nodes, "/v1/cluster")
	for i, status := range statuses {
		switch {
		case cli.HasStatus(errs[i], http.StatusUnauthorized):
			return fmt.Errorf("%s does not accept the service's token, and a revoked token stays revoked; "+
				"see docs/security.md#replace-a-token", nodes[i].URL)
		case status.ClusterID != "" && status.ClusterID != s.clusterID:
			return fmt.Errorf("%s belongs to cluster %s, but %s is for cluster %s; after a restore, run onced renew --restored first",
				nodes[i].URL, status.ClusterID, s.dir, s.clusterID)
		case status.ClusterID == "" && errs[i] == nil:
			errs[i] = fmt.Errorf("%s has no data", nodes[i].URL)
		}
	}
	if slices.Contains(errs, nil) {
		return nil
	}
	return fmt.Errorf("no node of cluster %s responds; start or restore it first: %s", s.clusterID, cli.ErrorLine(errors.Join(errs...)))
}
