package setupcmd

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/alecthomas/kong"

	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/cmd/onced/internal/config"
	"github.com/onced/onced/gateway"
	"github.com/onced/onced/internal/certificate"
	"github.com/onced/onced/internal/crypt"
	"github.com/onced/onced/internal/tokens"
	"github.com/onced/onced/internal/usertext"
)

// This file reads the result of an installation as the node or the gateway would, before that replaces anything.

// try returns an error unless the folder's program works with the result of an update.
func (c *Install) try(a *cli.App, f folder, u *update) error {
	dir, err := os.MkdirTemp("", "onced-install-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if err := u.stage(dir); err != nil {
		return err
	}
	if f.node != "" {
		err = tryNode(dir, u.dir)
	} else {
		err = c.tryService(a, f, dir, u.dir)
	}
	if err != nil {
		return errors.New("nothing was installed: " + strings.ReplaceAll(err.Error(), dir, u.dir))
	}
	return nil
}

// stage fills dir with the files as the machine would have them, and lets their settings name dir.
func (u *update) stage(dir string) error {
	result := files{}
	for _, name := range u.names {
		if result[name] = u.changed[name]; result[name] == nil {
			result[name] = u.current[name]
		}
		if isSettings(name) {
			result[name] = bytes.ReplaceAll(result[name], []byte(u.dir+"/"), []byte(dir+"/"))
		}
	}
	err := result.write(dir)
	others, _ := os.ReadDir(u.dir) // A new machine has none.
	for _, other := range others {
		if result[other.Name()] == nil {
			err = errors.Join(err, os.Symlink(filepath.Join(u.dir, other.Name()), filepath.Join(dir, other.Name())))
		}
	}
	return err
}

// load reads a file of settings with the variables of its systemd unit, which replace the operator's.
func load[T any](path string, loader func(T, func(string) bool) (T, error)) (parsed T, _ error) {
	for _, entry := range os.Environ() {
		if name, _, _ := strings.Cut(entry, "="); strings.HasPrefix(name, "ONCED_") {
			os.Unsetenv(name)
		}
	}
	variables, _ := usertext.Read(strings.TrimSuffix(path, ".yaml") + ".env") // The file is optional.
	for _, line := range usertext.Lines(variables) {
		if name, value, _ := strings.Cut(line, "="); strings.HasPrefix(name, "ONCED_") || strings.HasPrefix(name, "AWS_") {
			os.Setenv(strings.TrimSpace(name), strings.Trim(value, ` "'`))
		}
	}
	config.CleanEnvironment()
	parser := kong.Must(&parsed, append(config.FlagSpellings(), kong.DefaultEnvars("ONCED"))...)
	if _, err := parser.Parse([]string{"--config", path}); err != nil {
		return parsed, err
	}
	return loader(parsed, func(flag string) bool { return os.Getenv(config.EnvName(flag)) != "" })
}

// tryNode returns an error unless a node can start with the files in dir. Its present ones are in installed.
func tryNode(dir, installed string) error {
	s, err := load(dir+"/"+nodeFile, config.Load)
	if err != nil {
		return err
	}
	if _, err := tokens.Load(s.TokensFile); err != nil {
		return fmt.Errorf("tokens_file: %w", err)
	}
	if _, err := s.ClusterTLS(nil); err != nil {
		return err
	}
	settings, _ := readFile(installed + "/" + nodeFile)
	if keys, _ := crypt.Load(settingOf(settings, "encryption_key_file")); len(keys) > 0 && s.EncryptionKeys.Find(keys[0].ID()) == nil {
		return errors.New("encryption_key_file: the folder lacks the key that this node's data and backups need; see docs/rotation.md#rotate-the-key")
	}
	if s.HTTPTLSCert == "" {
		return nil
	}
	pair, err := certificate.Load(s.HTTPTLSCert, s.HTTPTLSKey)
	if err == nil {
		err = pair.Check(time.Now())
	}
	if err != nil {
		return fmt.Errorf("http_tls_cert: %w; onced renew writes a new certificate", err)
	}
	return nil
}

// tryService returns an error unless a service works with the files in dir. Its present ones are in installed.
func (c *Install) tryService(a *cli.App, f folder, dir, installed string) error {
	next, err := loadCaller(dir, f.files[gatewayFile] != nil)
	if err != nil {
		return err
	}
	old, oldErr := loadCaller(installed, exists(installed+"/"+gatewayFile))
	silent, err := next.ask(a.Ctx, old.routes)
	if silent == nil || c.Force {
		return err
	}
	if oldErr == nil && old.reaches(a.Ctx) {
		return fmt.Errorf("the cluster responds with this machine's files, but not with the folder's: %s; "+
			"if the token is new, install the nodes' folders first", cli.ErrorLine(silent))
	}
	if old.routes != nil && next.routes != nil {
		if err := (gateway.Preview{Old: *old.routes, Next: *next.routes}).Alone(silent); err != nil {
			return fmt.Errorf("%s; try again when it can, or add --force if the route has never run", cli.ErrorLine(err))
		}
	}
	fmt.Fprintf(a.Stderr, "warning: the service cannot use the cluster now: %s\n", cli.ErrorLine(silent))
	return nil
}

// loadCaller reads the files of a service.
func loadCaller(dir string, hasGateway bool) (c caller, err error) {
	variables, err := readFile(dir + "/" + serviceFile)
	c.ClusterFlags = cli.ClusterFlags{
		Nodes: valueOf(variables, "ONCED_NODES"), ClusterID: valueOf(variables, "ONCED_CLUSTER_ID"),
		CA: valueOf(variables, "ONCED_CA"), Token: valueOf(variables, "ONCED_TOKEN"),
	}
	if err == nil {
		_, err = c.ClientConfig()
	}
	if err != nil || !hasGateway {
		return c, err
	}
	g, err := load(dir+"/"+gatewayFile, config.LoadGateway)
	if err != nil {
		return c, err
	}
	c.Nodes, c.ClusterID, c.CA, c.routes, c.secret = g.Nodes, g.ClusterID, g.CA, g.Gateway, g.Secret
	if c.Token, err = g.ReadToken(); err != nil {
		return c, err
	}
	if blobs := g.Gateway.Blobs; blobs != nil && blobs.S3 != nil {
		_, err = blobs.S3.NewClient()
	}
	return c, err
}
