package setupcmd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/internal/admin"
)

// Reconnect is the command onced reconnect.
type Reconnect struct {
	Service string `arg:"" help:"Name of a service whose folder is in the setup folder."`
	SetupFlag
}

// Run gives a service's files the cluster's current ID and addresses. It changes nothing else.
func (c *Reconnect) Run(a *cli.App) error {
	s, err := openCluster(c.Setup)
	if err != nil {
		return cli.Refuse(err)
	}
	dir := s.path(c.Service)
	if !exists(dir + "/" + serviceFile) {
		return cli.Refuse(fmt.Errorf("%s lacks the service's files, and a new secret or tenant would hide its keys; "+
			"from %s on one of its machines, copy %s", dir, s.layout.SettingsDir(), serviceFiles))
	}
	old, err := readFolder(dir)
	if err != nil {
		return cli.Refuse(err)
	}
	if !follows(s.clusterID, old.clusterID) {
		return cli.Refuse(fmt.Errorf("%s has its keys in cluster %s, and cluster %s is no restore of it, so all retries would run again; "+
			"restore a backup as in docs/production.md#restore-a-backup", c.Service, old.clusterID, s.clusterID))
	}
	if err := s.checkToken(a.Ctx, valueOf(old.files[serviceFile], "ONCED_TOKEN")); err != nil {
		return cli.Refuse(err)
	}

	// serviceFile is written last, so that an interrupted command still finds the old ID in it.
	f := files{}
	if settings := old.files[gatewayFile]; settings != nil {
		f[c.Service+"/"+gatewayFile] = s.forGateway(settings)
	}
	proxy, err := readFile(s.path(haproxyFile(c.Service)))
	if err == nil {
		f[haproxyFile(c.Service)] = bytes.ReplaceAll(proxy, []byte(old.clusterID), []byte(s.clusterID))
	}
	f[c.Service+"/"+serviceFile] = s.forCaller(old.files[serviceFile])
	if err := f.write(s.dir); err != nil {
		return err
	}
	_, err = a.Stdout.Write(render("reconnect.txt", values{
		"Dir": s.dir, "Service": c.Service, "ID": s.clusterID, "Restored": old.clusterID != s.clusterID, "Gateway": old.files[gatewayFile] != nil,
	}))
	return err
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
