package disks

import (
	"fmt"
	"os"
	"runtime"
	"syscall"

	"golang.org/x/sys/unix"
)

// isolatedVariable is set in the environment of a program that has its own mount namespace.
const isolatedVariable = "ONCED_BENCH_ISOLATED"

// Isolate starts this program again in a private mount namespace, with the same process ID.
// It returns nil if the program is already there, or if the options select no file system.
func Isolate(o Options) error {
	if o.FileSystem == "" || os.Getenv(isolatedVariable) != "" {
		return nil
	}
	if err := o.checkMachine(); err != nil {
		return err
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	// Only the calling thread enters the namespace. After the exec, all threads descend from it.
	runtime.LockOSThread()
	if err := unix.Unshare(unix.CLONE_NEWNS); err != nil {
		return fmt.Errorf("--fs needs a mount namespace, and so a privileged container if any: %w", err)
	}
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		return fmt.Errorf("making the mounts private: %w", err)
	}
	return syscall.Exec(self, os.Args, append(os.Environ(), isolatedVariable+"=1"))
}
