package setupcmd

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/onced/onced/cmd/onced/internal/config"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/internal/s3"
	"github.com/onced/onced/internal/usertext"
)

// routeSource is the file in --config, which can be in Git. It has only a gateway block.
type routeSource struct {
	path     string     // absolute
	node     *yaml.Node // the block with its comments
	block    *routes.Config
	settings *routes.Settings
}

// readRoutes refuses a file that would not work as it is written, behind HAProxy's generated settings.
func readRoutes(path, service string, l layout) (r routeSource, err error) {
	if r.block, r.settings, err = config.CheckBlock(path); err != nil && !errors.Is(err, config.ErrLacksFile) {
		return r, err
	}
	r.path, _ = filepath.Abs(path) // The file was just read.
	text, _ := usertext.Read(path)
	d, err := parseDocument(text)
	if err != nil { // A pipe is empty the second time.
		return r, fmt.Errorf("--config: %s is not a regular file with a gateway block", path)
	}
	for pair := range slices.Chunk(d.top().Content, 2) {
		if name := pair[0].Value; name != "gateway" {
			return r, fmt.Errorf("%s: the file may have only the gateway block, so remove %s; the service's folder has the other settings", path, name)
		}
	}
	r.node = child(d.top(), "gateway")
	addr := l.Address("0.0.0.0", gatewayPort)
	switch {
	case r.block.Service != "" && r.block.Service != service:
		return r, fmt.Errorf("%s is for the service %s, not %s; use one name in both places", path, r.block.Service, service)
	case child(r.node, "tls_cert") != nil:
		return r, fmt.Errorf("%s: remove tls_cert and tls_key, because HAProxy has your site's certificate, and calls the gateways without TLS", path)
	case !slices.Contains([]string{"", addr, l.Address("", gatewayPort)}, r.block.Addr):
		return r, fmt.Errorf("%s: remove addr, because the gateways must listen at %s for HAProxy", path, addr)
	case r.block.Service == "":
		r.node.Content = append([]*yaml.Node{scalar("service"), scalar(service)}, r.node.Content...)
	}
	r.block.Service, r.block.Addr = service, addr
	return r, r.block.WithoutFiles().Validate()
}

// copyFiles adds the files that the routes name to a service's folder, and lets the block name their installed copies.
// A file that this machine lacks can be in the folder from an earlier time, so that no secret has to lie beside the routes.
// It returns the paths that it has copied.
func (r routeSource) copyFiles(folder files, l layout) (copied []string, _ error) {
	for option, written := range r.block.Files() {
		name := "gateway-" + strings.ReplaceAll(strings.TrimSuffix(option, "_file"), "_", "-")
		path, read := written, readFile
		if !filepath.IsAbs(path) {
			path = filepath.Join(filepath.Dir(r.path), path)
		}
		if option == "credentials_file" {
			read = s3.CopyProfile
		}
		switch content, err := read(path); {
		case err == nil:
			folder[name], copied = content, append(copied, path)
		case !errors.Is(err, fs.ErrNotExist):
			return nil, fmt.Errorf("%s: %w", option, err)
		case folder[name] == nil && path == written: // The service's machines have it, which install checks.
			continue
		case folder[name] == nil:
			return nil, fmt.Errorf("%s: %w", option, err)
		}
		setOption(r.node, option, l.SettingsDir()+"/"+name)
	}
	slices.Sort(copied)
	return copied, nil
}

// setOption changes an option at any depth of a block.
func setOption(block *yaml.Node, option, value string) {
	if block.Kind != yaml.MappingNode {
		return
	}
	if node := child(block, option); node != nil {
		node.Kind = yaml.ScalarNode
		node.SetString(value)
	}
	for _, inner := range block.Content {
		setOption(inner, option, value)
	}
}

// blockDigest returns the digest of the gateway block in a file.
func blockDigest(settings []byte) string {
	var file struct{ Gateway any }
	_ = yaml.Unmarshal(settings, &file) // readFolder has parsed it.
	text, _ := yaml.Marshal(file)
	return digest("", text)
}
