package setupcmd

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/onced/onced/cluster/bootstrap"
	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/cmd/onced/internal/secretfile"
	"github.com/onced/onced/internal/s3"
	"github.com/onced/onced/internal/tokens"
)

// Init is the command onced init.
type Init struct {
	Address []string `arg:"" sep:"none" help:"IP address or host name of each node's machine, beginning with this one."`

	Service string `env:"-" placeholder:"NAME" help:"Create the API token of the first service, so that connecting it does not change the nodes."`
	BackupFlags
	Encrypt          bool   `default:"true" negatable:"" help:"Encrypt the data directories and the backups (on)."`
	Instance         int    `default:"1" placeholder:"N" help:"Number of the cluster on these machines, which selects its user, directories, and ports (${default})."`
	Root             string `placeholder:"DIR" help:"Keep each machine's files below this directory, to run without sudo and systemd."`
	CertificatesOnly bool   `help:"Write only an authority and certificates, for a cluster that exists."`
	Setup            string `env:"-" placeholder:"DIR" help:"The setup folder to create (onced-setup)."`
}

// Run writes the setup folder, and then creates the cluster in this machine's data directory.
func (c *Init) Run(a *cli.App) error {
	s, err := c.newSetup()
	if err != nil {
		return cli.Refuse(err)
	}
	if s.clusterID != "" {
		if err := s.checkNewCluster(c.BackupDir); err != nil {
			return cli.Refuse(err)
		}
	}
	f, err := c.files(a, s)
	if err != nil {
		return cli.Refuse(err)
	}
	if err := os.Mkdir(s.dir, 0o700); errors.Is(err, os.ErrExist) {
		return cli.Refuse(fmt.Errorf("%s exists, and can hold the secrets of a cluster; set --setup to another name", s.dir))
	} else if err != nil {
		return cli.Refuse(err)
	}
	if err := s.create(f, c.Service); err != nil {
		return errors.Join(err, os.RemoveAll(s.dir))
	}
	_, err = a.Stdout.Write(render("init.txt", values{
		"Dir": s.dir, "ID": s.clusterID, "Folders": s.folders(), "Backups": c.BackupDir, "Encrypt": c.Encrypt,
	}))
	return err
}

// plainPath matches the paths that need no quotes in settings and in lists of variables.
var plainPath = regexp.MustCompile(`^/[\w./@+-]+$`)

func (c *Init) newSetup() (*setup, error) {
	if err := checkInstance(c.Instance); err != nil {
		return nil, err
	}
	if c.Root != "" && !plainPath.MatchString(c.Root) {
		return nil, errors.New("--root: use an absolute path without spaces or special characters")
	}
	s := &setup{layout: layout{strings.TrimRight(c.Root, "/"), c.Instance}}
	s.dir = cmp.Or(c.Setup, s.layout.Name()+"-setup")
	for i, address := range c.Address {
		if err := s.setNode(fmt.Sprint("n", i+1), address); err != nil {
			return nil, err
		}
	}
	if c.CertificatesOnly {
		if c.Service+c.BackupDir+c.BackupBucket != "" {
			return nil, errors.New("--certificates-only: it writes no settings, so leave out the flags for them")
		}
		return s, nil
	}
	if len(s.nodes)%2 == 0 {
		return nil, fmt.Errorf("%d nodes survive no more failures than %d; name one, three, or five machines", len(s.nodes), len(s.nodes)-1)
	}
	s.clusterID = bootstrap.NewClusterID()
	return s, nil
}

// files returns the content of the setup folder.
func (c *Init) files(a *cli.App, s *setup) (files, error) {
	f := files{}
	ca, err := newAuthority(f)
	if err != nil {
		return nil, err
	}
	if s.clusterID != "" {
		if err := c.addCluster(a, f, s); err != nil {
			return nil, err
		}
	}
	return f, s.addNodes(f, ca, certificateDays)
}

// addCluster adds the secrets and the settings to f.
func (c *Init) addCluster(a *cli.App, f files, s *setup) (err error) {
	each := files{"secret": secretfile.Generate(), "tokens": []byte("# The digests of the API tokens. See docs/security.md#the-tokens-file.\n")}
	if c.Encrypt {
		each[keysFile] = secretfile.Generate()
	}
	var bucket *s3.Config
	if c.BackupBucket == "" {
		err = c.checkDir(s.layout)
	} else {
		bucket, each["s3-credentials"], err = c.bucket(a)
	}
	if err != nil {
		return err
	}
	each[nodeFile] = render(nodeFile, values{"Layout": s.layout, "Encrypt": c.Encrypt, "Bucket": bucket, "Backups": c.BackupDir})
	for _, n := range s.nodes {
		for name, content := range each {
			f[n.Name+"/"+name] = content
		}
	}

	f["env"] = render("env", nil)
	f["operator-token"] = s.addToken(f, tokens.Credential{Name: "operator", Tenant: tokens.FallbackTenant, Roles: tokens.RoleOperator | tokens.RoleAdmin | tokens.RoleBackup})
	f["prometheus/prometheus.yml"] = render("prometheus.yml", values{"Name": s.layout.Name()})
	f[s.prometheusFile("token")] = s.addToken(f, tokens.Credential{Name: "prometheus", Tenant: tokens.FallbackTenant, Roles: tokens.RoleMetrics})
	f[s.prometheusFile("ca.crt")] = f["ca.crt"]
	if c.Service == "" {
		return nil
	}
	if err := checkServiceName(c.Service, false); err != nil {
		return err
	}
	for name, content := range s.newService(f, tokens.Credential{Name: c.Service, Tenant: c.Service, Roles: tokens.RoleGateway}, s.layout, f["ca.crt"]) {
		f[c.Service+"/"+name] = content
	}
	return nil
}

// create fills the empty setup folder. The data directory comes last, so that no cluster exists without its secrets.
func (s *setup) create(f files, service string) error {
	if err := s.save(f, strings.TrimSuffix("init --service "+service, " --service ")); err != nil {
		return err
	}
	if err := giveToCaller(s.dir); err != nil || s.clusterID == "" {
		return err
	}
	return s.createDataDir(filepath.Join(s.dir, s.nodes[0].Name, keysFile))
}
