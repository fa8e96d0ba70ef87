package setupcmd

import (
	"fmt"
	"strings"

	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/cmd/onced/internal/secretfile"
	"github.com/onced/onced/internal/usertext"
)

// Renew is the command onced renew.
type Renew struct {
	Node     []string `arg:"" optional:"" sep:"none" help:"NAME=ADDRESS of a node that is new or gets another machine, such as 'n3=10.0.0.4'."`
	Restored string   `env:"-" placeholder:"ID" help:"The cluster's new ID after a restore or a recovery."`
	NewKey   bool     `env:"-" help:"Also rotate the encryption key. The folders keep the old keys, which older backups need."`
	Days     int      `default:"3650" placeholder:"N" help:"How long the certificates last (${default})."`
	SetupFlag
}

// Run writes the nodes' folders again.
func (c *Renew) Run(a *cli.App) error {
	s, err := openSetup(c.Setup)
	if err != nil {
		return cli.Refuse(err)
	}
	f, err := c.files(s)
	if err != nil {
		return cli.Refuse(err)
	}
	if err := s.save(f, "renew"); err != nil {
		return err
	}
	_, err = a.Stdout.Write(render("renew.txt", values{
		"Dir": s.dir, "ID": s.clusterID, "Folders": s.folders(), "Days": c.Days, "Moved": len(c.Node) > 0, "Restored": c.Restored != "",
		"NewKey": c.NewKey, "Deploy": s.command("deploy nodes"),
	}))
	return err
}

// files applies the flags to s, and returns the files that change.
func (c *Renew) files(s *setup) (files, error) {
	if c.Days < 1 {
		return nil, fmt.Errorf("--days: %d is out of range; use at least 1", c.Days)
	}
	ca, err := readAuthority(s.dir)
	if err != nil {
		return nil, err
	}
	if c.Restored != "" {
		if !follows(c.Restored, s.clusterID) {
			return nil, fmt.Errorf("--restored: %.80q is not a restore of the cluster in %s; use the new ID that onced restore has printed", c.Restored, s.dir)
		}
		s.clusterID = c.Restored
	}
	model := s.nodes[0].Name
	for _, arg := range c.Node {
		name, address, _ := strings.Cut(arg, "=")
		if !nodeName.MatchString(name) || address == "" {
			return nil, fmt.Errorf("%.80q is not a node's name and address, such as n3=10.0.0.4", arg)
		}
		if err := s.setNode(name, address); err != nil {
			return nil, err
		}
	}
	f := files{}
	if s.clusterID != "" {
		if err := s.readSettings(f, model); err != nil {
			return nil, err
		}
	}
	if c.NewKey {
		if err := s.addKey(f, model); err != nil {
			return nil, err
		}
	}
	return f, s.addNodes(f, ca, c.Days)
}

// addKey gives all nodes in f a new encryption key, before those of the node model.
func (s *setup) addKey(f files, model string) error {
	old, err := usertext.Read(s.path(model, keysFile))
	if err != nil {
		return fmt.Errorf("--new-key: %w; to encrypt the cluster, see docs/rotation.md#encryption-at-rest", err)
	}
	keys := append(secretfile.Generate(), old...)
	for _, n := range s.nodes {
		if own, err := readFile(s.path(n.Name, keysFile)); err == nil && digest("", own) != digest("", old) {
			return fmt.Errorf("--new-key: %s and %s have different files %s; give both all keys", model, n.Name, keysFile)
		}
		f[n.Name+"/"+keysFile] = keys
	}
	return nil
}

// readSettings adds the files that addNodes edits to f. A node without settings gets all files of the node model.
func (s *setup) readSettings(f files, model string) (err error) {
	for _, n := range s.nodes {
		source := n.Name
		if !exists(s.path(source, nodeFile)) {
			source = model
		}
		folder, err := readFolder(s.path(source))
		if err != nil {
			return err
		}
		for name, content := range folder.files {
			if name == nodeFile || source != n.Name {
				f[n.Name+"/"+name] = content
			}
		}
	}
	f["env"], err = readFile(s.path("env"))
	return err
}
