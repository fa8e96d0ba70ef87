package main

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/alecthomas/kong"
	"github.com/dustin/go-humanize/english"

	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/cmd/onced/internal/config"
	"github.com/onced/onced/cmd/onced/internal/doctor"
	"github.com/onced/onced/cmd/onced/internal/secretfile"
	"github.com/onced/onced/internal/disk"
)

type secretCommand struct {
	File      string `arg:"" help:"File to create or to rotate. An existing secret is never overwritten."`
	AddNew    bool   `xor:"step" env:"-" group:"Rotation" help:"Add a new secret to a cluster_secret_file or a notify_secret_file, next to the old one."`
	RemoveOld bool   `xor:"step" env:"-" group:"Rotation" help:"Remove the old secret, if all nodes of the cluster at --nodes have the new one."`
	Force     bool   `group:"Rotation" help:"Do not check the file or the cluster. After --remove-old, a node without the new secret then cannot connect."`
	cli.ClusterFlags
}

// Help returns the details for --help.
func (*secretCommand) Help() string {
	return "To rotate the cluster's secret, run it with --add-new, and then with --remove-old. After each step, copy the file to all nodes, " +
		"and send SIGHUP. Gateways keep the secret that they have. See docs/rotation.md.\n\n" +
		"For the secret of notifications, restart the nodes instead, and add --force to --remove-old. See docs/monitoring.md#rotate-the-secret.\n\n" +
		"The command also creates a key for encryption_key_file. Do not use --add-new on such a file; see docs/rotation.md#rotate-the-key."
}

// Run creates the file, or takes one step of a rotation.
func (c *secretCommand) Run(a *cli.App, parsed *kong.Context) error {
	c.Force = c.Force && cli.OnCommandLine(parsed, "force") // ONCED_FORCE is meant for other commands.
	if !c.AddNew && !c.RemoveOld {
		if c.Force {
			return cli.Refuse(errors.New("--force: it requires --remove-old or --add-new"))
		}
		return c.create(a)
	}
	file, err := config.ReadClusterSecrets(c.File)
	switch {
	case c.File == "":
		return cli.Refuse(errors.New("the name of the file is empty"))
	case err != nil:
		return cli.Refuse(err)
	case c.AddNew && file.Rotating():
		fmt.Fprintf(a.Stdout, "%s already has a new secret and was not changed\n", c.File)
		return nil
	case c.RemoveOld && !file.Rotating():
		fmt.Fprintf(a.Stdout, "%s has no old secret and was not changed\n", c.File)
		return nil
	case c.AddNew:
		if kind := file.OtherKind(c.File); kind != "" && !c.Force {
			return cli.Refuse(fmt.Errorf("%s was not changed, because it contains %s, which docs/rotation.md replaces in another way; "+
				"if it is a cluster_secret_file, add --force", c.File, kind))
		}
		file = file.WithNew()
	default:
		file = file.WithoutOld()
	}
	id, err := peer.SecretID(peer.Secret(file.Cluster[0]))
	if err == nil && c.RemoveOld && !c.Force {
		err = c.checkMembers(a, id)
	}
	if err != nil {
		return err
	}
	if err := file.Replace(c.File); err != nil {
		return fmt.Errorf("replacing %s: %w", c.File, disk.Explain(err))
	}
	done := "Added the secret " + id + "."
	if c.RemoveOld {
		done = "Removed the old secret, and kept " + id + "."
	}
	fmt.Fprintf(a.Stdout, "%s Copy %s to all nodes, send SIGHUP to each, and check onced status.\n", done, c.File)
	fmt.Fprintln(a.Stdout, "That applies to a cluster_secret_file. For a notify_secret_file, restart the nodes instead. For other secrets, see docs/rotation.md.")
	return nil
}

// checkMembers returns an error unless all members accept a secret.
func (c *secretCommand) checkMembers(a *cli.App, id string) error {
	status, err := fetchStatus(a, &c.ClusterFlags)
	if err = cmp.Or(err, status.refusal); err != nil {
		return fmt.Errorf("%s was not changed, because the cluster cannot say whether it has the new secret; check --nodes: %w", c.File, err)
	}
	if names := doctor.LackingTrust(status.Members, id); len(names) > 0 {
		return fmt.Errorf("%s was not changed, because the new secret %s is not confirmed for %s: copy the file there, and send SIGHUP; "+
			"to leave out a node that is down, or for a notify_secret_file whose receiver has the new secret, add --force", c.File, id, cli.Printable(english.OxfordWordSeries(names, "and")))
	}
	return nil
}

func (c *secretCommand) create(a *cli.App) error {
	file, err := os.OpenFile(c.File, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if errors.Is(err, fs.ErrExist) {
		if info, err := os.Stat(c.File); err == nil && info.Mode().IsRegular() && info.Size() == 0 {
			return cli.Refuse(fmt.Errorf("%s exists, but is empty; delete it, and run the command again", c.File))
		}
		fmt.Fprintf(a.Stdout, "%s already exists and was not changed\n", c.File)
		return nil
	}
	if err != nil {
		return cli.Refuse(err)
	}
	_, err = file.Write(secretfile.Generate())
	return errors.Join(err, file.Sync(), file.Close())
}
