//go:build e2e && linux

package storage

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/testenv"
)

// serviceUser is the ID of the user who runs a userNode.
const serviceUser = 65534

// userNode is a single node with a gateway that does not run as root. It has charged once.
type userNode struct {
	*rig.Cluster
	node    *harness.Node
	service *rig.Upstream
	command string // a copy of onced that the user can run
}

func newUserNode(t *testing.T, prepare func(data string)) *userNode {
	testenv.Programs(t, "bash", "chown", "chmod", "chroot", "cp")
	u := &userNode{service: rig.NewUpstream(t)}
	u.Cluster = rig.NewCluster(t, 1, func(n *harness.Node) {
		n.Data += " it's" // The advice must quote it.
	})
	u.node, u.command = u.Nodes[0], filepath.Join(u.Dir, "onced")
	u.Must(os.Mkdir(u.node.Data, 0o700))
	if prepare != nil {
		prepare(u.node.Data)
	}
	testenv.Root(t, "giving a directory to another user", os.Chown(u.node.Data, serviceUser, serviceUser))
	// Another process writes the copy. A child of this one could inherit the open file, which then cannot be run.
	u.shell(`cp -L "$1" "$2"`, cmp.Or(os.Getenv("ONCED_BINARY"), rig.Binary), u.command)
	u.Must(errors.Join(os.Chmod(u.Dir, 0o755), os.Chmod(u.command, 0o755)))
	settings := fmt.Sprintf("node_id: n1\nno_auth: true\ndata_dir: %q\nhttp_addr: %s\ncluster_addr: %s\n"+
		"gateway: {addr: %q, upstream: %q, account: 'header:X-Account', routes: [{match: POST /charge}]}\n",
		u.node.Data, u.node.API, u.node.Peer, u.node.Gateway, u.service.URL)
	u.Must(errors.Join(os.WriteFile(u.settings(), []byte(settings), 0o600), os.Chmod(u.settings(), 0o644)))
	u.wantOneCharge(serviceUser)
	return u
}

func (u *userNode) settings() string { return filepath.Join(u.Dir, "user.yaml") }

func (u *userNode) shell(script string, args ...string) {
	u.T.Helper()
	if out, err := exec.Command("bash", append([]string{"-c", script, "bash"}, args...)...).CombinedOutput(); err != nil {
		u.T.Fatalf("%s: %v: %s", script, err, out)
	}
}

// serve starts the node as a user, after a shell command such as ulimit.
func (u *userNode) serve(user int, before string) {
	u.T.Helper()
	u.node.Args = []string{"chroot", fmt.Sprintf("--userspec=%d:%[1]d", user), "/",
		"bash", "-c", before + `; exec "$0" serve --config "$1"`, u.command, u.settings()}
	u.Must(u.node.Process.Start())
}

// wantOneCharge starts the node, sends the payment, and stops the node.
func (u *userNode) wantOneCharge(user int) {
	u.T.Helper()
	u.serve(user, ":")
	rig.Eventually(u.T, func() error {
		if !u.node.Running() {
			return harness.Permanent(errors.New(u.node.LogTail(1)))
		}
		if r := rig.Charge(u.node.Gateway, "/charge"); r.Status != http.StatusCreated {
			return errors.New(r.String())
		}
		return nil
	})
	u.Must(u.node.Stop(rig.Timeout))
	if got := u.service.Count("/charge"); got != 1 {
		u.T.Fatalf("the service has charged %d times", got)
	}
}

var destructiveAdvice = regexp.MustCompile(`damaged|empty|aside|--replace`)

// wantFailure starts the node, and returns the message with which it ends.
func (u *userNode) wantFailure(before string, code int, texts ...string) string {
	u.T.Helper()
	u.serve(serviceUser, before)
	rig.WantExit(u.T, &u.node.Process, code, texts...)
	message := u.node.LogTail(1)
	if destructiveAdvice.MatchString(message) {
		u.T.Errorf("the message blames the data: %s", message)
	}
	return message
}

// follow runs the command in a message.
func (u *userNode) follow(message string) {
	u.T.Helper()
	_, advice, _ := strings.Cut(message, ": run `")
	command, _, ok := strings.Cut(advice, "`")
	if !ok {
		u.T.Fatalf("the message has no command: %s", message)
	}
	u.shell(command)
}

// TestFilesOfRoot gives each file of a node to root, and runs the command that the node then prints.
func TestFilesOfRoot(t *testing.T) {
	t.Parallel()
	u := newUserNode(t, nil)
	for _, pattern := range []string{
		"raft/stable.db", ".", "LOCK", "identity.json", "CURRENT", "raft", "raft/log", "raft/log/*", "snapshots",
		"table-1", "table-1/LOCK", "table-1/MANIFEST-*", "table-1/*.sst",
	} {
		names, err := fs.Glob(os.DirFS(u.node.Data), pattern)
		if err != nil || len(names) == 0 {
			t.Fatalf("there is no %s: %v", pattern, err)
		}
		name := filepath.Join(u.node.Data, names[len(names)-1])
		u.shell(`chown 0:0 "$1" && chmod go= "$1"`, name)
		u.follow(u.wantFailure(":", 2, name+" belongs to user root", "chown -R"))
	}
	u.shell(`chown -R 0:0 "$1"`, u.node.Data)
	u.follow(u.wantFailure(":", 2, "chown -R"))
	u.shell(`chmod 400 "$1/raft/stable.db"`, u.node.Data)
	u.follow(u.wantFailure(":", 2, "has mode 0400", "chmod -R"))

	// A directory above the data directory must keep its owner.
	parent := filepath.Join(u.Dir, "parent")
	u.Must(os.Mkdir(parent, 0o700))
	below := "export ONCED_DATA_DIR=" + filepath.Join(parent, "data")
	u.follow(u.wantFailure(below, 2, parent+" belongs to user root", "chmod o+x"))
	u.wantFailure(below, 2, "install -d -m 700 -o ")
	u.wantOneCharge(serviceUser)
}

// TestRootLeavesNoFiles runs the node and a recovery as root. The node's user can start it afterward.
func TestRootLeavesNoFiles(t *testing.T) {
	t.Parallel()
	u := newUserNode(t, nil)
	secret := filepath.Join(u.node.Data, "secret")
	u.Must(os.WriteFile(secret, nil, 0o600))
	wantOwners := func() {
		t.Helper()
		u.Must(filepath.WalkDir(u.node.Data, func(name string, _ fs.DirEntry, err error) error {
			var file unix.Stat_t
			if err = errors.Join(err, unix.Lstat(name, &file)); (file.Uid == 0) != (name == secret) {
				t.Errorf("%s belongs to user %d", name, file.Uid)
			}
			return err
		}))
	}
	u.wantOneCharge(0)
	wantOwners()

	identity, err := os.ReadFile(filepath.Join(u.node.Data, "identity.json"))
	u.Must(err)
	clusterID := regexp.MustCompile(`"cluster_id":"([^"]+)"`).FindSubmatch(identity)[1]
	u.shell(`"$1" recover --data-dir "$2" --node-id n1 --yes "$3"`, u.command, u.node.Data, string(clusterID))
	wantOwners()
	u.wantOneCharge(serviceUser)
}

// TestLimitsOfTheMachine starts a node that lacks a resource. The exit code lets systemd try again if that can help.
func TestLimitsOfTheMachine(t *testing.T) {
	t.Parallel()
	const roomy = "size=64m,nr_inodes=1000"
	u := newUserNode(t, func(data string) {
		testenv.Root(t, "mounting a small file system", unix.Mount("tmpfs", data, "tmpfs", 0, roomy+",mode=700"))
		t.Cleanup(func() { _ = unix.Unmount(data, unix.MNT_DETACH) })
	})
	u.shell(`rm "$1"/ballast-*.tmp`, u.node.Data) // With its ballast, the node would start.
	var disk unix.Statfs_t
	for _, tc := range []struct {
		flags   uintptr
		options func() string
		code    int
		want    string
	}{
		{unix.MS_RDONLY, func() string { return roomy }, 2, "mount it read-write"},
		{0, func() string { return fmt.Sprint("nr_blocks=", disk.Blocks-disk.Bfree) }, 1, "is full"},
		{0, func() string { return fmt.Sprint("nr_inodes=", disk.Files-disk.Ffree) }, 1, "no inodes left"},
	} {
		u.Must(unix.Statfs(u.node.Data, &disk))
		u.Must(unix.Mount("tmpfs", u.node.Data, "tmpfs", unix.MS_REMOUNT|tc.flags, tc.options()))
		u.wantFailure(":", tc.code, tc.want)
		u.Must(unix.Mount("tmpfs", u.node.Data, "tmpfs", unix.MS_REMOUNT, roomy))
	}
	u.wantFailure("ulimit -f 32", 2, "ulimit -f")
	for files := 10; files <= 12; files++ {
		u.wantFailure("ulimit -n "+strconv.Itoa(files), 1, "ulimit -n")
	}
	u.wantOneCharge(serviceUser)
}
