package setupcmd

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
)

// The names of the package's users and units.
const (
	nodeProgram    = "onced"
	gatewayProgram = "onced-gateway"
)

func (l layout) checkRights() error {
	if l.root == "" && os.Geteuid() != 0 {
		return fmt.Errorf("only root can set up %s; run the command with sudo", l.SettingsDir())
	}
	return nil
}

// isLocal reports whether host is an address of this machine.
func isLocal(host string) bool {
	listener, err := net.Listen("tcp", net.JoinHostPort(host, "0"))
	if err == nil {
		listener.Close()
	}
	return err == nil
}

// owner is a user and a group. -1 leaves a file as it is.
type owner struct{ user, group int }

// owner returns the user that runs a program, and creates it if the package has not.
func (l layout) owner(program string) (owner, error) {
	if l.root != "" {
		return owner{-1, -1}, nil
	}
	name := l.numbered(program, "-")
	o, err := lookUp(name)
	if err != nil {
		err = run("useradd", "--system", "--user-group", "--no-create-home", "--home-dir", "/nonexistent", "--shell", "/usr/sbin/nologin", name)
		if err == nil {
			o, err = lookUp(name)
		}
	}
	if err != nil {
		return owner{}, fmt.Errorf("creating the user %s: %w", name, err)
	}
	return o, nil
}

// lookUp asks the system for a user. A static binary reads only /etc/passwd, so it would miss one in LDAP.
func lookUp(name string) (owner, error) {
	uid, userErr := exec.Command("id", "-u", name).Output()
	gid, groupErr := exec.Command("id", "-g", name).Output()
	if err := errors.Join(userErr, groupErr); err != nil {
		return owner{}, err
	}
	return parseOwner(string(bytes.TrimSpace(uid)), string(bytes.TrimSpace(gid)))
}

func parseOwner(uid, gid string) (owner, error) {
	user, userErr := strconv.Atoi(uid)
	group, groupErr := strconv.Atoi(gid)
	return owner{user, group}, errors.Join(userErr, groupErr)
}

// take makes o the owner of a directory and all that it contains.
func (o owner) take(dir string) error {
	// With the separator, the walk follows a link to the directory.
	return filepath.WalkDir(dir+"/", func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		return os.Lchown(path, o.user, o.group)
	})
}

// giveToCaller lets the user who has called sudo copy and remove a directory.
func giveToCaller(dir string) error {
	caller, err := parseOwner(os.Getenv("SUDO_UID"), os.Getenv("SUDO_GID"))
	if err != nil || os.Geteuid() != 0 {
		return nil
	}
	return caller.take(dir)
}

// run runs a program. Its error contains the output.
func run(program string, args ...string) error {
	if out, err := exec.Command(program, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", program, err, bytes.TrimSpace(out))
	}
	return nil
}
