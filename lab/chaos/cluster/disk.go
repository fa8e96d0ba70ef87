//go:build linux

package cluster

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// diskSize returns the size of a node's disk in bytes. Most records outlast the campaign, and a node needs room for a second
// copy of its table.
func (c *Cluster) diskSize() int { return max(256, 16*int(c.options.Duration.Minutes())) << 20 }

// hasDisks reports whether each node has its own file system.
func (c *Cluster) hasDisks() bool { return c.network != nil && !c.options.Plain }

// mountDisk gives the node its own file system, if the cluster runs in namespaces.
func (n *Node) mountDisk() error {
	if err := os.MkdirAll(n.disk, 0o700); err != nil || !n.cluster.hasDisks() {
		return err
	}
	if err := unix.Mount("tmpfs", n.disk, "tmpfs", 0, fmt.Sprintf("size=%d,mode=700", n.cluster.diskSize())); err != nil {
		return fmt.Errorf("mounting the disk %s: %w", n.disk, err)
	}
	return nil
}

func (n *Node) unmountDisk() {
	if n.cluster.hasDisks() {
		_ = unix.Unmount(n.disk, unix.MNT_DETACH) // otherwise, it disappears with the namespace
	}
}

func (n *Node) fillerFile() string { return filepath.Join(n.disk, "filler") }

// FillDisk uses up all space on the node's disk.
func (n *Node) FillDisk() error {
	f, err := os.Create(n.fillerFile())
	if err != nil {
		return err
	}
	defer f.Close()
	for block := make([]byte, 1<<16); len(block) > 0; {
		if _, err := f.Write(block); errors.Is(err, unix.ENOSPC) {
			block = block[:len(block)/2]
		} else if err != nil {
			return err
		}
	}
	return nil
}

// FreeDisk undoes FillDisk.
func (n *Node) FreeDisk() error { return os.Remove(n.fillerFile()) }

// SetReadOnly mounts the disk read-only or read-write. The node must not be running, because Linux
// does not remount a file system read-only while files on it are open for writing.
func (n *Node) SetReadOnly(readOnly bool) error {
	var flags uintptr = unix.MS_REMOUNT
	if readOnly {
		flags |= unix.MS_RDONLY
	}
	return unix.Mount("tmpfs", n.disk, "tmpfs", flags, "")
}

// Part is a part of a node's data directory.
type Part string

// The parts that Damage can change.
const (
	Log       Part = "log"
	Table     Part = "table"
	Snapshots Part = "snapshots"
)

// files are the patterns of the files of each part.
var files = map[Part][]string{
	Log:       {"raft/log/*.log"},
	Table:     {"table-*/*.sst", "table-*/MANIFEST*", "CURRENT"},
	Snapshots: {"snapshots/*/meta.json", "snapshots/*/state"},
}

// Damage truncates a random file of the part or flips bits in it, and describes the change. The
// node must not be running.
func (n *Node) Damage(part Part, random *rand.Rand) (string, error) {
	var paths []string
	for _, pattern := range files[part] {
		matches, err := filepath.Glob(filepath.Join(n.Data, pattern))
		if err != nil {
			return "", err
		}
		paths = append(paths, matches...)
	}
	if len(paths) == 0 {
		return "no files", nil
	}
	path := paths[random.IntN(len(paths))]
	name, _ := filepath.Rel(n.Data, path)
	content, err := os.ReadFile(path)
	if err != nil || len(content) == 0 {
		return name + " is empty", err
	}
	n.Damaged = true
	if part == Table {
		n.hasDamagedTable.Store(true)
		n.hasUnreadDamage = true
	}
	if random.IntN(3) == 0 {
		size := random.IntN(len(content))
		return fmt.Sprintf("%s truncated from %d to %d bytes", name, len(content), size), os.Truncate(path, int64(size))
	}
	// Flip bits only in bytes that are in use: most of a log file is preallocated.
	flipped, limit := 0, 1+random.IntN(200)
	for tries := 0; flipped < limit && tries < 100_000; tries++ {
		if i := random.IntN(len(content)); content[i] != 0 {
			content[i] ^= 1 << random.IntN(8)
			flipped++
		}
	}
	return fmt.Sprintf("%d bits flipped in %s", flipped, name), os.WriteFile(path, content, 0o600)
}
