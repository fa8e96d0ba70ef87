package setupcmd

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/onced/onced/cmd/onced/internal/config"
	"github.com/onced/onced/internal/wire"
)

// folder is the folder of a node or of a service, or what install has made of one.
type folder struct {
	files     files
	layout    layout
	clusterID string
	node      string // "" for a service
	service   string // "" for a node
}

var errNoFolder = errors.New("it is not the folder of a node or a service, because it has neither " + nodeFile + " nor " + serviceFile)

func readFolder(dir string) (f folder, err error) {
	if f.files, err = readFiles(dir); err != nil {
		return f, err
	}
	for _, name := range []string{nodeFile, gatewayFile} {
		if _, err := parseDocument(f.files[name]); err != nil && f.files[name] != nil {
			_, _, explained := config.CheckBlock(filepath.Join(dir, name))
			return f, cmp.Or(explained, err)
		}
	}
	if err := f.identify(); err != nil {
		return f, fmt.Errorf("%s: %w", dir, err)
	}
	return f, nil
}

// identify sets the other fields from the files.
func (f *folder) identify() (err error) {
	node, service := f.files[nodeFile], f.files[serviceFile]
	var installedFile string
	switch {
	case service != nil && node != nil:
		return errors.New("it mixes a node's files with a service's, which would spread their secrets; a service has " + serviceFiles)
	case service != nil:
		f.service, f.clusterID = valueOf(service, "# service"), valueOf(service, "ONCED_CLUSTER_ID")
		installedFile = valueOf(service, "ONCED_CA")
	case node != nil:
		f.node, f.clusterID = settingOf(node, "node_id"), settingOf(node, "cluster_id")
		installedFile = settingOf(node, "tokens_file")
	default:
		return errNoFolder
	}
	if f.node+f.service == "" || !wire.IsClusterID(f.clusterID) {
		return errors.New("its settings lack the cluster's ID, or the name of the node or the service; put those lines back")
	}
	if f.files[gatewayFile] != nil && f.files[secretFile] == nil {
		return errors.New("it lacks " + secretFile + ", without which retries miss their keys; copy that file from a machine of the service")
	}
	f.layout, err = layoutOf(installedFile)
	return err
}

// follows reports whether the cluster id is the cluster old, or can take its place: it was restored or recovered from old,
// or from the same cluster as old. Such a cluster has a gap for the keys that it lacks.
func follows(id, old string) bool {
	return wire.SameParent(id, old) || wire.Descends(id, old)
}
