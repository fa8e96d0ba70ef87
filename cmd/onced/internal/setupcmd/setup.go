package setupcmd

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/internal/usertext"
)

const defaultSetup = "onced-setup"

// SetupFlag is the flag of the commands that change a setup folder.
type SetupFlag struct {
	Setup string `default:"onced-setup" placeholder:"DIR" help:"The setup folder (${default})."`
}

// setup is the operator's folder.
type setup struct {
	dir       string
	nodes     []node
	layout    layout
	clusterID string // "" if the folder has only certificates
}

// node is a machine of the cluster.
type node struct {
	Name string
	host string
}

var (
	nodeName = regexp.MustCompile(`^n[1-9][0-9]?$`)
	hostName = regexp.MustCompile(`^([A-Za-z0-9_-]+\.)*[A-Za-z_][A-Za-z0-9_-]*$`)
)

func checkHost(host string) error {
	ip := net.ParseIP(host)
	if ip.IsUnspecified() || (ip == nil && !hostName.MatchString(host)) {
		return fmt.Errorf("%.80q is not the IP address or the host name of one machine; separate machines by spaces, and leave out scheme and port", host)
	}
	return nil
}

// setNode adds a node, or changes its address.
func (s *setup) setNode(name, host string) error {
	if err := checkHost(host); err != nil {
		return err
	}
	s.nodes = slices.DeleteFunc(s.nodes, func(n node) bool { return n.Name == name })
	for _, other := range s.nodes {
		if strings.EqualFold(other.host, host) {
			return fmt.Errorf("%s and %s both have the address %s; each node needs its own machine", other.Name, name, host)
		}
	}
	s.nodes = append(s.nodes, node{name, host})
	slices.SortFunc(s.nodes, func(a, b node) int { return cmp.Compare(a.Name, b.Name) })
	return nil
}

func openSetup(dir string) (*setup, error) {
	s := &setup{dir: dir}
	for _, name := range s.foldersWith(addressFile) {
		address, err := usertext.Word(s.path(name, addressFile))
		if err == nil {
			err = s.setNode(name, address)
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", s.path(name), err)
		}
	}
	if len(s.nodes) == 0 {
		return nil, fmt.Errorf("%s is not a folder that onced init has written; set --setup", dir)
	}
	first, err := readFolder(s.path(s.nodes[0].Name))
	if first.files != nil && first.files[nodeFile] == nil {
		return s, nil
	}
	s.layout, s.clusterID = first.layout, first.clusterID
	return s, err
}

// openCluster is like openSetup, but refuses a folder that has only certificates.
func openCluster(dir string) (*setup, error) {
	s, err := openSetup(dir)
	if err == nil && s.clusterID == "" {
		return nil, fmt.Errorf("%s has only certificates; see docs/cluster.md#set-up-by-hand", dir)
	}
	return s, err
}

func (s *setup) path(names ...string) string { return filepath.Join(s.dir, filepath.Join(names...)) }

// foldersWith returns the names of the folders that contain a file.
func (s *setup) foldersWith(file string) (names []string) {
	paths, _ := fs.Glob(os.DirFS(s.dir), "*/"+file) // The pattern is valid.
	for _, path := range paths {
		names = append(names, filepath.Dir(path))
	}
	return names
}

// addresses returns the addresses of a port of all nodes.
func (s *setup) addresses(port int) (all []string) {
	for _, n := range s.nodes {
		all = append(all, s.layout.Address(n.host, port))
	}
	return all
}

// urls returns the value of the setting nodes.
func (s *setup) urls() string { return "https://" + strings.Join(s.addresses(apiPort), ",https://") }

// connection returns the flags for calls to the cluster.
func (s *setup) connection(token string) *cli.ClusterFlags {
	return &cli.ClusterFlags{Nodes: s.urls(), ClusterID: s.clusterID, CA: s.path("ca.crt"), Token: token}
}

// forNode returns a node's settings with the cluster's current ID and nodes.
func (s *setup) forNode(settings []byte, name string) []byte {
	var peers []string
	for i, address := range s.addresses(clusterPort) {
		peers = append(peers, s.nodes[i].Name+"="+address)
	}
	replaced := name
	if len(peers) == 1 { // A single node has no member to take its keys from.
		replaced = ""
	}
	return withSettings(settings, "node_id", name, "cluster_id", s.clusterID, "peers", strings.Join(peers, ","), "replace", replaced)
}

// forGateway is like forNode, for a gateway.
func (s *setup) forGateway(settings []byte) []byte {
	return withSettings(settings, "cluster_id", s.clusterID, "nodes", s.urls())
}

// forCaller is like forNode, for the variables of a library or of the operator.
func (s *setup) forCaller(variables []byte) []byte {
	return withVariable(withVariable(variables, "ONCED_CLUSTER_ID", s.clusterID), "ONCED_NODES", s.urls())
}

// command returns a command for people that works on this setup folder.
func (s *setup) command(arguments string) string {
	if s.dir == defaultSetup || s.dir == os.Getenv("ONCED_SETUP") {
		return "onced " + arguments
	}
	return "onced " + arguments + " --setup " + s.dir
}

// prometheusFile returns the path of a file for Prometheus. Those of several clusters can share its directory.
func (s *setup) prometheusFile(name string) string {
	return "prometheus/" + s.layout.Name() + "-" + name
}

// targets returns a file for Prometheus's discovery. The alerts need both labels.
func (s *setup) targets(job string, addresses []string) []byte {
	labels := values{"job": job, "namespace": s.layout.Name()}
	text, _ := json.MarshalIndent([]values{{"targets": addresses, "labels": labels}}, "", "  ") // It has only strings.
	return append(text, '\n')
}

// addNodes adds to f all that depends on the list of nodes. f already contains their settings and the operator's
// variables, unless the folder has only certificates.
func (s *setup) addNodes(f files, ca authority, days int) error {
	for _, n := range s.nodes {
		if err := ca.issue(f, n, days); err != nil {
			return err
		}
		f[n.Name+"/"+addressFile] = []byte(n.host + "\n")
	}
	if s.clusterID == "" {
		return nil
	}
	for _, n := range s.nodes {
		settings := n.Name + "/" + nodeFile
		f[settings] = s.forNode(f[settings], n.Name)
	}
	f["env"] = s.forCaller(f["env"])
	f[s.prometheusFile("nodes.json")] = s.targets("onced", s.addresses(apiPort))
	f[s.prometheusFile("alerts.yaml")] = alerts
	return nil
}

// folders describes for people where the nodes' folders go.
func (s *setup) folders() (text string) {
	for _, n := range s.nodes {
		text += fmt.Sprintf("  %s  to %s\n", s.path(n.Name), n.host)
	}
	return text
}
