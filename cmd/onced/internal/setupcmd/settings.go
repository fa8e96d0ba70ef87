package setupcmd

import (
	"bytes"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/onced/onced/internal/wire"
)

// managedKeys are the settings and variables that say where the cluster is. The commands change no others.
var managedKeys = []string{"cluster_id", "peers", "replace", "nodes", "ONCED_CLUSTER_ID", "ONCED_NODES"}

// isSettings reports whether a file has managedKeys.
func isSettings(path string) bool {
	return slices.Contains([]string{nodeFile, gatewayFile, serviceFile, "env"}, filepath.Base(path))
}

// lineOf matches the line of a key, with the further lines of its value and the comments between them.
func lineOf(key string) *regexp.Regexp {
	return regexp.MustCompile(`(?m)^` + key + ` *[:=].*((\n *#.*)*\n( +[^ #\n]|- |\]).*)*\n?`)
}

// withLine returns text with another line for a key.
func withLine(text []byte, key, line string) []byte {
	if pattern := lineOf(key); pattern.Match(text) {
		return pattern.ReplaceAllLiteral(text, []byte(line+"\n"))
	}
	return appendLine(text, line)
}

func appendLine(text []byte, line string) []byte {
	return slices.Concat(bytes.TrimRight(text, "\n"), []byte("\n"+line+"\n"))
}

// withManagedLines returns text with the managed lines of source.
func withManagedLines(text, source []byte) []byte {
	for _, key := range managedKeys {
		if line := lineOf(key).Find(source); line != nil {
			text = withLine(text, key, strings.TrimSpace(string(line)))
		}
	}
	return text
}

func withoutManagedLines(text []byte) []byte {
	for _, key := range managedKeys {
		text = lineOf(key).ReplaceAllLiteral(text, nil)
	}
	return text
}

// valueOf returns the word after a key, in YAML or in a list of variables, or "".
func valueOf(text []byte, key string) string {
	m := regexp.MustCompile(`(?m)^` + key + ` *[:=][ \t]*["']?([^\s"']+)`).FindSubmatch(text)
	if m == nil {
		return ""
	}
	return string(m[1])
}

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
		f.node, f.clusterID = valueOf(node, "node_id"), valueOf(node, "cluster_id")
		installedFile = valueOf(node, "tokens_file")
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
