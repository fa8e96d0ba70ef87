package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"syscall"

	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/internal/disk"
	"github.com/onced/onced/internal/terminal"
	"github.com/onced/onced/internal/tokens"
	"github.com/onced/onced/internal/usertext"
	"github.com/onced/onced/store"
)

type migrateCommand struct {
	DataDir    string `placeholder:"DIR" help:"Data directory of the stopped node."`
	TokensFile string `placeholder:"FILE" help:"Tokens file of the node. Its tokens with the operator role also get the admin and backup roles."`
	DryRun     bool   `help:"Show what would change, and change nothing."`
}

// Help returns the details for --help.
func (*migrateCommand) Help() string {
	return "Only the data of onced 0.1.0 needs a migration. In that release, onced version prints \"log format 1\". " +
		"Stop all nodes, and run this command for each one. It keeps the old files until it has succeeded. After an interruption, run it again."
}

// line returns the command as it is typed in a shell.
func (c migrateCommand) line() string {
	line := "onced migrate --data-dir " + cli.ShellQuote(c.DataDir)
	if c.TokensFile != "" {
		line += " --tokens-file " + cli.ShellQuote(c.TokensFile)
	}
	return line
}

// Run migrates the directory and then the tokens file, because 0.1.0 cannot read the new roles.
func (c *migrateCommand) Run(a *cli.App) (err error) {
	if c.DataDir == "" && c.TokensFile == "" {
		return cli.Refuse(errors.New("missing flags: --data-dir=DIR"))
	}
	bar := terminal.NewBar(a.Stderr)
	defer bar.Finish()
	var dir *store.Migration
	if c.DataDir != "" {
		dir, err = store.PlanMigration(c.DataDir, store.MigrateOptions{Logger: a.NewLogger("warn", "text"), Progress: recordProgress{bar, a.Ctx}})
		if errors.Is(err, store.ErrLocked) {
			err = fmt.Errorf("%w; stop the node first", err)
		}
		if err != nil {
			return cli.Refuse(err)
		}
		defer func() { err = errors.Join(err, dir.Close()) }()
		if dir.State == store.MigrationUnneeded { // Its operator tokens never had the other rights.
			fmt.Fprintf(a.Stdout, "%s is not from onced 0.1.0 and needs no migration. Nothing was changed.\n", c.DataDir)
			return nil
		}
	}
	var roles *tokensChange
	if c.TokensFile != "" {
		if roles, err = planTokens(a.Stdout, c.TokensFile); err != nil {
			return cli.Refuse(fmt.Errorf("--tokens-file: %w", err))
		}
	}
	if dir != nil {
		if err := c.migrateDir(a, dir); err != nil {
			return err
		}
	}
	if roles != nil && !c.DryRun {
		if err := roles.write(); err != nil {
			return fmt.Errorf("changing the roles: %w; repeat the command", err)
		}
		fmt.Fprintf(a.Stdout, "Changed the roles in %s. A running node needs a SIGHUP to use them.\n", c.TokensFile)
	}
	if c.TokensFile == "" {
		fmt.Fprint(a.Stdout, tokensAdvice)
	}
	if c.DryRun {
		fmt.Fprintln(a.Stdout, "\nThis was a dry run. Nothing was changed.")
	}
	return nil
}

func (c *migrateCommand) migrateDir(a *cli.App, m *store.Migration) error {
	switch {
	case m.State == store.MigrationDone:
		fmt.Fprintf(a.Stdout, "%s is already migrated.\n", c.DataDir)
		return nil
	case c.DryRun:
		fmt.Fprintf(a.Stdout, "%s is from onced 0.1.0, and must be migrated.\n", c.DataDir)
		return nil
	}
	switch err := m.Run(); {
	case err == nil:
		fmt.Fprintf(a.Stdout, "Migrated %s. Migrate the other nodes too, and then start all of them.\n", c.DataDir)
		return nil
	case errors.Is(err, store.ErrDamaged):
		return fmt.Errorf("%s was not migrated: %w; keep this directory. If the other nodes can be migrated, replace this one; "+
			"otherwise, restore a backup", c.DataDir, err)
	case m.State == store.MigrationPending:
		return fmt.Errorf("%s was not migrated, and its files are unchanged: %w", c.DataDir, err)
	default:
		return fmt.Errorf("the migration of %s is incomplete: %w; repeat the command", c.DataDir, err)
	}
}

// tokensAdvice is printed when data of the first release was converted without its tokens.
const tokensAdvice = `
The operator tokens of onced 0.1.0 can no longer make backups or change members.
If the nodes have a tokens file, run this command to allow it again:

  onced migrate --tokens-file FILE
`

// tokensChange is the new content of a tokens file.
type tokensChange struct {
	path    string
	content []byte
}

// planTokens prints what changes in a tokens file, and verifies that it can be replaced. It returns nil if nothing changes.
func planTokens(w io.Writer, name string) (*tokensChange, error) {
	if _, err := tokens.Load(name); err != nil {
		return nil, err
	}
	path, err := filepath.EvalSymlinks(name)
	if err != nil {
		return nil, err
	}
	content, err := usertext.Read(path)
	if err != nil {
		return nil, err
	}
	content, operators := tokens.Migrate(content)
	if len(operators) == 0 {
		fmt.Fprintf(w, "%s stays as it is, because it has no operator tokens, or already has a newer role.\n", name)
		return nil, nil
	}
	change := &tokensChange{path, content}
	if err := change.withDraft(func(string) error { return nil }); err != nil {
		return nil, fmt.Errorf("%s cannot be replaced: %w; run the command as a user who can replace it, or migrate a copy", name, err)
	}
	fmt.Fprintf(w, "These operator tokens get the roles %s, so that they can\n"+
		"still make backups and change members. They will cover ALL TENANTS:\n\n", tokens.FirstOperator)
	for _, o := range operators {
		fmt.Fprintf(w, "  %s, until now limited to the tenant %s\n", o.Name, o.Tenant)
	}
	fmt.Fprint(w, "\nTo keep a token limited to its tenant, change its role to client.\n\n")
	return change, nil
}

// write replaces the file atomically.
func (c *tokensChange) write() error {
	if err := c.withDraft(func(draft string) error { return os.Rename(draft, c.path) }); err != nil {
		return err
	}
	return disk.SyncDir(filepath.Dir(c.path))
}

// withDraft calls use with a temporary file that has the new content, and the permissions and the owner of the old file.
func (c *tokensChange) withDraft(use func(name string) error) error {
	info, err := os.Stat(c.path)
	if err != nil {
		return err
	}
	file, err := os.CreateTemp(filepath.Dir(c.path), filepath.Base(c.path)+".*.tmp")
	if err != nil {
		return err
	}
	defer os.Remove(file.Name())
	owner := info.Sys().(*syscall.Stat_t)
	_, err = file.Write(c.content)
	if err := errors.Join(err, file.Chown(int(owner.Uid), int(owner.Gid)), file.Chmod(info.Mode()), file.Sync(), file.Close()); err != nil {
		return err
	}
	return use(file.Name())
}
