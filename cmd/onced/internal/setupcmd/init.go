package setupcmd

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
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

	Service           string `env:"-" placeholder:"NAME" help:"Create the API token of the first service, so that connecting it does not change the nodes."`
	Encrypt           bool   `help:"Encrypt the data directories and the backups."`
	BackupBucket      string `and:"bucket" placeholder:"URL" help:"Save backups in https://ENDPOINT/BUCKET instead of '/var/backups/onced'."`
	BackupCredentials string `and:"bucket" placeholder:"FILE" help:"The bucket's keys, in the format of '~/.aws/credentials'."`
	Instance          int    `default:"1" placeholder:"N" help:"Number of the cluster on these machines, which selects its user, directories, and ports (${default})."`
	Root              string `placeholder:"DIR" help:"Keep each machine's files below this directory, to run without sudo and systemd."`
	CertificatesOnly  bool   `help:"Write only an authority and certificates, for a cluster that exists."`
	Setup             string `env:"-" placeholder:"DIR" help:"The setup folder to create (onced-setup)."`
}

// Run writes the setup folder, and then creates the cluster in this machine's data directory.
func (c *Init) Run(a *cli.App) error {
	s, err := c.newSetup()
	if err != nil {
		return cli.Refuse(err)
	}
	f, err := c.files(s)
	if err != nil {
		return cli.Refuse(err)
	}
	if s.clusterID != "" {
		if err := s.checkNewCluster(); err != nil {
			return cli.Refuse(err)
		}
	}
	if err := os.Mkdir(s.dir, 0o700); errors.Is(err, os.ErrExist) {
		return cli.Refuse(fmt.Errorf("%s exists, and can hold the secrets of a cluster; set --setup to another name", s.dir))
	} else if err != nil {
		return cli.Refuse(err)
	}
	if err := s.create(f); err != nil {
		return errors.Join(err, os.RemoveAll(s.dir))
	}
	_, err = a.Stdout.Write(render("init.txt", values{
		"Dir": s.dir, "ID": s.clusterID, "Folders": s.folders(), "Layout": s.layout, "Bucket": c.BackupBucket, "Encrypt": c.Encrypt,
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
		if c.Encrypt || c.Service+c.BackupBucket != "" {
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
func (c *Init) files(s *setup) (files, error) {
	f := files{}
	ca, err := newAuthority(f)
	if err != nil {
		return nil, err
	}
	if s.clusterID != "" {
		if err := c.addCluster(f, s); err != nil {
			return nil, err
		}
	}
	return f, s.addNodes(f, ca, certificateDays)
}

// addCluster adds the secrets and the settings to f.
func (c *Init) addCluster(f files, s *setup) error {
	each := files{"secret": secretfile.Generate(), "tokens": []byte("# The digests of the API tokens. See docs/security.md#the-tokens-file.\n")}
	if c.Encrypt {
		each["encryption-keys"] = secretfile.Generate()
	}
	bucket, err := c.bucket()
	if err != nil {
		return err
	}
	if bucket != nil {
		if each["s3-credentials"], err = readFile(c.BackupCredentials); err != nil {
			return fmt.Errorf("--backup-credentials: %w", err)
		}
	}
	each[nodeFile] = render(nodeFile, values{"Layout": s.layout, "Encrypt": c.Encrypt, "Bucket": bucket})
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
	if err := checkServiceName(c.Service); err != nil {
		return err
	}
	s.addService(f, tokens.Credential{Name: c.Service, Tenant: c.Service, Roles: tokens.RoleGateway}, s.layout, f["ca.crt"])
	return nil
}

// bucket returns nil if backups go to a directory.
func (c *Init) bucket() (*s3.Config, error) {
	if c.BackupBucket == "" {
		return nil, nil
	}
	u, err := url.Parse(c.BackupBucket)
	if err != nil {
		return nil, errors.New("--backup-bucket: expected https://ENDPOINT/BUCKET")
	}
	name, prefix, _ := strings.Cut(strings.Trim(u.Path, "/")+"/", "/")
	u.Path = ""
	bucket := &s3.Config{Endpoint: u.String(), Bucket: name, Prefix: prefix}
	if _, err := bucket.Check(); err != nil {
		return nil, fmt.Errorf("--backup-bucket: expected https://ENDPOINT/BUCKET: %w", err)
	}
	return bucket, nil
}

// create fills the empty setup folder. The data directory comes last, so that no cluster exists without its secrets.
func (s *setup) create(f files) error {
	if err := f.write(s.dir); err != nil {
		return err
	}
	if err := giveToCaller(s.dir); err != nil || s.clusterID == "" {
		return err
	}
	return s.createDataDir(filepath.Join(s.dir, s.nodes[0].Name, "encryption-keys"))
}
