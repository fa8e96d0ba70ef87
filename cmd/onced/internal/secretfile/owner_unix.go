//go:build unix

package secretfile

import (
	"io/fs"
	"os"
	"syscall"
)

// copyOwner keeps a file readable for the node's user when root replaces it.
func copyOwner(to *os.File, from fs.FileInfo) error {
	owner := from.Sys().(*syscall.Stat_t)
	return to.Chown(int(owner.Uid), int(owner.Gid))
}
