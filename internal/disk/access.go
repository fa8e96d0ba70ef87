package disk

import (
	"fmt"
	"os"
	"os/user"
	"strconv"
	"strings"
)

// The modes of access(2).
const (
	search = 1
	write  = 2
)

const policyAdvice = "look for an immutable attribute (`lsattr`), a rule of SELinux or AppArmor, " +
	"a sandbox setting of the service, or a restriction of the mount"

// accessAdvice explains EACCES and EPERM. It finds the file or the directory whose permissions
// stopped the call, which is often not the one that the error names.
func (c fileCall) accessAdvice() string {
	me := userName(os.Geteuid())
	if c.path == "" {
		return fmt.Sprintf("this process runs as user %s: check the owner and the mode of its files", me)
	}
	culprit := existing(c.path)
	if culprit == c.path && c.changesParent() && !mayChange(parent(culprit)) {
		culprit = parent(culprit)
	}
	info, err := os.Stat(culprit)
	if target, linkErr := os.Readlink(culprit); err != nil && linkErr == nil && os.IsPermission(err) {
		// The link leads through a directory that cannot be searched.
		if !strings.HasPrefix(target, "/") {
			target = resolved(parent(culprit)) + "/" + target
		}
		return fileCall{op: c.op, path: absolute(target)}.accessAdvice()
	}
	if err != nil {
		return fmt.Sprintf("this process runs as user %s: check the owner and the mode of %s", me, culprit)
	}

	owner := ownerOf(info)
	cause := fmt.Sprintf("%s belongs to user %s and has mode %04o, and this process runs as user %s",
		culprit, userName(owner), info.Mode().Perm(), me)
	mine, needed := owner == os.Geteuid(), neededMode(info)
	// Calls such as chmod and link need the owner, whatever the mode allows.
	needsOwner := !mine && os.Geteuid() != 0 && (c.op == "chmod" || c.op == "link" || c.changesParent())
	switch {
	case may(culprit, int(needed>>6)) && !needsOwner, mine && info.Mode()&needed == needed:
		return cause + ", which should be enough: " + policyAdvice
	case within(c.own, culprit) && mine:
		return cause + ": run " + command("chmod -R u+rwX", resolved(c.own))
	case within(c.own, culprit):
		return cause + ": run " + command("chown -R "+quote(me), resolved(c.own))
	case mine:
		return cause + ": run " + command("chmod u+rwX", culprit)
	case !info.IsDir():
		return cause + ": run " + command("chown "+quote(me), culprit)
	}

	// The directory may be one like /var/lib, which must keep its owner.
	ifPrivate := ", or " + command("chown "+quote(me), culprit) + " if nothing else uses that directory"
	switch {
	case !may(culprit, search):
		return cause + ", which cannot enter it: run " + command("chmod o+x", culprit) + ifPrivate
	case c.op == "mkdir":
		dir := c.path
		if within(dir, c.own) {
			dir = c.own
		}
		return cause + ", which cannot create a directory in it: run " + command("install -d -m 700 -o "+quote(me), dir)
	}
	return cause + ": choose a directory that this user can read and write" + ifPrivate
}

// changesParent reports whether the call adds or removes a name in the directory of the file.
func (c fileCall) changesParent() bool {
	switch c.op {
	case "remove", "unlinkat", "unlink", "rename", "link", "symlink", "mkdir", "bind":
		return true
	}
	return false
}

func mayChange(dir string) bool { return may(dir, write|search) }

// userName returns the name of a user, or the number if it has none, as is usual in a container.
func userName(uid int) string {
	id := strconv.Itoa(uid)
	if u, err := user.LookupId(id); err == nil && u.Username != "" {
		return u.Username
	}
	return id
}

// command returns a shell command for a message. The path is absolute, so it is never an option.
func command(words, path string) string { return "`" + words + " " + quote(path) + "`" }

// quote returns s as one word of a POSIX shell.
func quote(s string) string {
	const plain = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-./"
	if s != "" && strings.Trim(s, plain) == "" {
		return s
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}
