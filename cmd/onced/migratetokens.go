package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"syscall"

	"github.com/onced/onced/internal/disk"
	"github.com/onced/onced/internal/tokens"
	"github.com/onced/onced/internal/usertext"
)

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
