package setupcmd

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/onced/onced/cmd/onced/internal/cli"
)

// Deploy is the command onced deploy.
type Deploy struct {
	Folder []string `arg:"" optional:"" help:"Name of a service or a node, or 'nodes' for all nodes. Without one, the nodes and then all services."`
	Force  bool     `env:"-" help:"Deploy the folders as they are, and pass --force to onced install."`
	SetupFlag
}

// Help returns the details for --help.
func (*Deploy) Help() string {
	return "On one machine after the other, the command copies the folder with scp, runs sudo onced install with ssh, and deletes the copy. " +
		"It stops at the first refusal, but passes over a machine that it cannot reach. Set user names and ports in ~/.ssh/config."
}

// allNodes is the argument that stands for the folders of all nodes.
const allNodes = "nodes"

// sshFailed is the exit code of ssh if it has not run the command.
const sshFailed = 255

// delivery is a folder and one of its machines.
type delivery struct{ folder, host string }

// Run installs folders on their machines.
func (c *Deploy) Run(a *cli.App) error {
	s, err := openCluster(c.Setup)
	if err != nil {
		return cli.Refuse(err)
	}
	if len(c.Folder) == 0 {
		c.Folder = append([]string{allNodes}, s.services()...)
	}
	var all []delivery
	for _, name := range c.Folder {
		some, err := c.deliveries(s, name)
		if err != nil {
			return cli.Refuse(err)
		}
		if some == nil {
			fmt.Fprintf(a.Stderr, "warning: %s has no machines, so its programs need their files from you; add one with onced connect %[1]s ADDRESS\n", name)
		}
		all = append(all, some...)
	}
	var missed []string
	for i, d := range all {
		fmt.Fprintf(a.Stdout, "\n[%d/%d] %s on %s\n", i+1, len(all), d.folder, d.host)
		switch reached, err := c.deliver(a, s, d); {
		case !reached && a.Ctx.Err() == nil:
			missed = append(missed, fmt.Sprintf("%s on %s (%v)", d.folder, d.host, err))
		case err != nil:
			return fmt.Errorf("stopped, because %s was not installed on %s", d.folder, d.host)
		}
	}
	if missed != nil {
		return fmt.Errorf("could not copy %s; repeat the command when that works", strings.Join(missed, ", and "))
	}
	return nil
}

// deliveries returns those for an argument.
func (c *Deploy) deliveries(s *setup, name string) (all []delivery, _ error) {
	if !slices.Contains(s.services(), name) {
		for _, n := range s.nodes {
			if name == allNodes || name == n.Name {
				all = append(all, delivery{n.Name, n.host})
			}
		}
		if all == nil {
			return nil, fmt.Errorf("%s has no service or node %.80q", s.dir, name)
		}
		return all, nil
	}
	_, conn, err := s.readService(name)
	if err == nil && !c.Force {
		err = conn.checkSource(name)
	}
	for _, host := range conn.Machines {
		all = append(all, delivery{name, host})
	}
	return all, err
}

// deliver reports whether the folder has reached its machine, and returns an error unless it was installed.
func (c *Deploy) deliver(a *cli.App, s *setup, d delivery) (reached bool, _ error) {
	run := func(program string, args ...string) error {
		cmd := exec.CommandContext(a.Ctx, program, append([]string{"-o", "LogLevel=ERROR", "-o", "ConnectTimeout=15"}, args...)...)
		cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr // ssh and sudo can ask for passwords.
		return cmd.Run()
	}
	source, err := filepath.Abs(s.path(d.folder)) // scp would take the part before a colon for a host.
	remote := d.folder + "-" + rand.Text()[:8]
	if err = errors.Join(err, run("scp", "-qr", "--", source, "["+d.host+"]:"+remote)); err != nil {
		return false, err
	}
	install := "onced install " + remote
	if s.layout.root == "" {
		install = "sudo " + install
	}
	if c.Force {
		install += " --force"
	}
	err = run("ssh", "-t", "--", d.host, fmt.Sprintf(`sh -c 'trap "rm -r %s" EXIT; trap "exit 1" HUP INT TERM; %s'`, remote, install))
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() == sshFailed {
		fmt.Fprintf(a.Stderr, "warning: delete ~/%s on %s, which has secrets\n", remote, d.host)
	}
	return true, err
}
