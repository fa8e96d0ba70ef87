package disks

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
)

const (
	// defaultMiB is well above 1 GiB, because onced shortens its log on a smaller disk.
	defaultMiB = 2048
	// minMiB is enough for each file system.
	minMiB = 512
)

// fileSystem describes how to create and observe a kind of file system.
type fileSystem struct {
	description     string
	mkfs            []string // the command, without the device
	debianPackage   string
	syncTracepoints []string // each sync of a file or directory passes one of them
}

// fileSystems contains the file systems by the kernel's names for them.
// Their commands discard no blocks, and leave no initialization for the time after the mount.
var fileSystems = map[string]fileSystem{
	"ext4": {
		description: "ext4 with a journal",
		mkfs: []string{
			"mkfs.ext4", "-q", "-F", "-O", "has_journal", "-E", "nodiscard,lazy_itable_init=0,lazy_journal_init=0",
		},
		debianPackage:   "e2fsprogs",
		syncTracepoints: []string{"ext4/ext4_sync_file_enter"},
	},
	"xfs": {
		description:     "XFS",
		mkfs:            []string{"mkfs.xfs", "-q", "-f", "-K"},
		debianPackage:   "xfsprogs",
		syncTracepoints: []string{"xfs/xfs_file_fsync", "xfs/xfs_dir_fsync"},
	},
}

// Options describe the disks.
type Options struct {
	FileSystem string // "" = no disks
	MiB        int    // size of each disk
}

// AddFlags adds the flags that set the options.
func (o *Options) AddFlags(f *flag.FlagSet) {
	f.StringVar(&o.FileSystem, "fs", "", "give each server a file system of this `type`, ext4 or xfs; needs root")
	f.IntVar(&o.MiB, "fs-size", defaultMiB, "size of each file system of --fs, in `MiB`")
}

// Validate returns an error if a flag has an invalid value.
func (o Options) Validate() error {
	if _, known := fileSystems[o.FileSystem]; !known && o.FileSystem != "" {
		return fmt.Errorf("--fs: unknown file system %q; use ext4 or xfs", o.FileSystem)
	}
	if o.MiB < minMiB {
		return fmt.Errorf("--fs-size is too small; use at least %d (MiB)", minMiB)
	}
	return nil
}

// checkMachine returns an error if this process cannot create the file system.
func (o Options) checkMachine() error {
	if os.Geteuid() != 0 {
		return errors.New("--fs needs root, to attach and mount loop devices")
	}
	fs := fileSystems[o.FileSystem]
	if _, err := exec.LookPath(fs.mkfs[0]); err != nil {
		const format = "--fs needs %s (Debian: apt-get install %s, and add /usr/sbin to the PATH): %w"
		return fmt.Errorf(format, fs.mkfs[0], fs.debianPackage, err)
	}
	return nil
}
