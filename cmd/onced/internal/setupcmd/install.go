package setupcmd

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/internal/disk"
	"github.com/onced/onced/store"
)

// Install is the command onced install.
type Install struct {
	Folder string `arg:"" help:"Copy of a node's or a service's folder from the setup folder."`
	Force  bool   `env:"-" help:"Install an older copy of the folder, or a change that the cluster cannot confirm now."`
}

// Help returns the details for --help.
func (*Install) Help() string {
	return "The command copies the settings, and the files that they name. " +
		"It refuses invalid files, routes that the cluster would refuse, and an older copy of the folder. " +
		"It keeps a file that you have edited on this machine, and refuses if the folder has changed it too. " +
		"In a file that it keeps, it still updates the cluster's ID and addresses."
}

// Run copies the folder's files to their directory, and then starts or reloads the node or the gateway.
func (c *Install) Run(a *cli.App) error {
	f, err := readFolder(c.Folder)
	if err == nil {
		err = f.checkMachine()
	}
	if err != nil {
		return cli.Refuse(err)
	}
	u, err := planUpdate(f)
	if err != nil {
		return cli.Refuse(err)
	}
	older := u.checkOrder(f)
	if older != nil && !c.Force {
		return cli.Refuse(older)
	}
	if err := c.try(a, f, u); err != nil {
		return cli.Refuse(err)
	}
	u.noteOrder(f, older != nil)
	owner, err := f.layout.owner(f.program())
	if err != nil {
		return err
	}
	if err := u.apply(owner); err != nil {
		return err
	}
	u.print(a.Stdout)
	if f.node != "" {
		if err := f.prepareNode(a, owner); err != nil {
			return err
		}
	}
	return f.start(a, u)
}

// program returns the name of the user and the unit for the folder.
func (f folder) program() string {
	if f.node != "" {
		return nodeProgram
	}
	return gatewayProgram
}

// checkMachine returns an error if this machine, or what is installed on it, does not fit the folder.
func (f folder) checkMachine() error {
	if err := f.layout.checkRights(); err != nil {
		return err
	}
	dir := f.layout.SettingsDir()
	if f.node == "" {
		return f.checkService(dir)
	}
	settings, _ := readFile(dir + "/" + nodeFile) // planUpdate reports a file that cannot be read.
	if err := f.checkCluster(settingOf(settings, "cluster_id")); err != nil {
		return err
	}
	if host := strings.TrimSpace(string(f.files[addressFile])); !isLocal(host) {
		return fmt.Errorf("this is the folder of %s at %s, which is not an address of this machine; use this machine's folder, "+
			"or, if %[1]s should run here, correct its address with onced renew %[1]s=ADDRESS", f.node, host)
	}
	id := f.identity()
	if id.ClusterID != "" && (id.ClusterID != f.clusterID || id.NodeID != f.node) {
		return fmt.Errorf("this is the folder of %s in cluster %s, but %s belongs to %s in cluster %s; after a restore, "+
			"the folder needs the new ID, and old data must be moved aside; see docs/production.md#restore-a-backup",
			f.node, f.clusterID, f.setting("data_dir"), id.NodeID, id.ClusterID)
	}
	return nil
}

// checkService returns an error if the folder would hide the keys of the service whose files are in dir.
func (f folder) checkService(dir string) error {
	if id := settingOf(f.files[gatewayFile], "cluster_id"); f.files[gatewayFile] != nil && id != f.clusterID {
		return fmt.Errorf("%s and %s in the folder name different clusters; delete this copy, and copy the folder again", gatewayFile, serviceFile)
	}
	variables, _ := readFile(dir + "/" + serviceFile)
	if other := valueOf(variables, "# service"); other != "" && other != f.service {
		free := f.layout
		for exists(free.SettingsDir()) {
			free.instance++
		}
		return fmt.Errorf("%s has the files of the service %s; to share the machine, connect %s with --instance %d; "+
			"to undo an earlier step, see docs/cluster.md#start-over", dir, other, f.service, free.instance)
	}
	settings, _ := readFile(dir + "/" + gatewayFile)
	if err := f.checkCluster(cmp.Or(settingOf(settings, "cluster_id"), valueOf(variables, "ONCED_CLUSTER_ID"))); err != nil {
		return err
	}
	return f.checkSecret()
}

// checkSecret returns an error if the service already has another gateway secret on this machine, in any instance.
func (f folder) checkSecret() error {
	for instance := 1; instance <= maxInstance; instance++ {
		dir := layout{f.layout.root, instance}.SettingsDir()
		if instance != f.layout.instance && !f.isInstalledIn(dir) {
			continue
		}
		secret, err := readFile(dir + "/" + secretFile)
		if err == nil && digest(secretFile, secret) != digest(secretFile, f.files[secretFile]) {
			return fmt.Errorf("the folder lacks the secret in %s/%s, so retries would not match their keys; "+
				"use the folder that this machine was set up with, or see docs/changes.md#change-the-secret", dir, secretFile)
		}
	}
	return nil
}

// isInstalledIn reports whether dir has the files of the same service, for this cluster or one that it follows.
func (f folder) isInstalledIn(dir string) bool {
	variables, _ := readFile(dir + "/" + serviceFile)
	return valueOf(variables, "# service") == f.service && follows(f.clusterID, valueOf(variables, "ONCED_CLUSTER_ID"))
}

// checkCluster returns an error unless the folder's cluster can take the place of the machine's, which can be "".
func (f folder) checkCluster(installed string) error {
	if installed == "" || follows(f.clusterID, installed) {
		return nil
	}
	return fmt.Errorf("%s is for cluster %s, but the folder is for cluster %s, which is no restore of it and would run all retries again; "+
		"use the current folder, or, if the installed one was the mistake, see docs/cluster.md#start-over", f.layout.SettingsDir(), installed, f.clusterID)
}

// setting returns a value in a node's folder, or "".
func (f folder) setting(key string) string { return settingOf(f.files[nodeFile], key) }

// identity returns the zero value if the node's data directory has none. The node itself reports a damaged one.
func (f folder) identity() (id store.Identity) {
	if data, err := os.ReadFile(filepath.Join(f.setting("data_dir"), "identity.json")); err == nil {
		_ = disk.Unseal(data, &id)
	}
	return id
}

// prepareNode creates the directories that a node writes to.
func (f folder) prepareNode(a *cli.App, o owner) error {
	err := errors.Join(f.prepareDir(a, o, f.layout.DataDir()), f.prepareDir(a, o, f.layout.BackupDir()))
	settings, _ := readFile(f.layout.SettingsDir() + "/" + nodeFile) // It was just installed.
	if dir := settingOf(settings, "backup_dir"); err == nil && plainPath.MatchString(dir) && dir != f.layout.BackupDir() {
		return f.prepareBackups(a, o, dir)
	}
	return err
}

func (f folder) prepareDir(a *cli.App, o owner, dir string) error {
	if err := os.MkdirAll(filepath.Dir(dir), 0o755); err != nil {
		return err
	}
	if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	if err := os.Chown(dir, o.user, -1); err != nil { // Shared storage can forbid this even to root.
		fmt.Fprintf(a.Stderr, "warning: check that the user %s can write to %s: %v\n", f.layout.Name(), dir, err)
	}
	return nil
}
