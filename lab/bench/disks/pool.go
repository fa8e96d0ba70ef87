// Package disks gives each server of a benchmark a file system of its own, and counts the work on it.
//
// A disk is a loop device on an image without holes. A Pool creates disks when they are first needed, and formats
// them again after each use.
//
// Nothing outlasts the process, even if it is killed. The mounts are in a private namespace, the kernel detaches
// a device when its last user is gone, and the images have no names.
package disks

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"
)

// Pool owns the disks of a run. Only one goroutine may use it.
// A nil Pool has no disks, and leaves all directories on the file system that they are on.
type Pool struct {
	options     Options
	dir         string   // for the images
	tracepoints []uint64 // the IDs of those that a sync passes
	disks       []*disk
}

// disk is a formatted device.
type disk struct {
	*device
	syncs counter
	dir   string // where it is mounted; "" = it is free and empty
}

// NewPool returns a pool whose images are in dir, or nil if the options select no file system.
// The process must have called Isolate.
func NewPool(o Options, dir string) (*Pool, error) {
	if o.FileSystem == "" {
		return nil, nil
	}
	tracepoints, err := tracepointIDs(dir, fileSystems[o.FileSystem].syncTracepoints)
	if err != nil {
		return nil, fmt.Errorf("finding the tracepoints that count syncs: %w", err)
	}
	return &Pool{options: o, dir: dir, tracepoints: tracepoints}, nil
}

// String describes the disks for a report.
func (p *Pool) String() string {
	description := fileSystems[p.options.FileSystem].description
	return fmt.Sprintf("%s, on a loop device of %d MiB for each server", description, p.options.MiB)
}

// Mount creates dir, and mounts an empty file system on it.
func (p *Pool) Mount(dir string) error {
	if p == nil {
		return nil
	}
	d, err := p.freeDisk()
	if err != nil {
		return fmt.Errorf("preparing a disk: %w", err)
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	if err := unix.Mount(d.loop.Name(), dir, p.options.FileSystem, 0, ""); err != nil {
		return fmt.Errorf("mounting %s on %s: %w", d.loop.Name(), dir, err)
	}
	d.dir = dir
	return os.RemoveAll(filepath.Join(dir, "lost+found")) // PostgreSQL requires an empty directory
}

func (p *Pool) mountedOn(dir string) *disk {
	i := slices.IndexFunc(p.disks, func(d *disk) bool { return d.dir == dir })
	if i < 0 {
		return nil
	}
	return p.disks[i]
}

// freeDisk returns an unmounted disk. If all disks are in use, it creates another one.
func (p *Pool) freeDisk() (*disk, error) {
	if d := p.mountedOn(""); d != nil {
		return d, nil
	}
	device, err := newDevice(p.dir, int64(p.options.MiB)<<20)
	if err != nil {
		return nil, err
	}
	d := &disk{device: device}
	d.syncs, err = newCounter(p.tracepoints, device.number)
	if err == nil {
		err = device.format(fileSystems[p.options.FileSystem])
	}
	if err != nil {
		d.close()
		return nil, err
	}
	p.disks = append(p.disks, d)
	return d, nil
}

// Unmount discards the file system on dir, if there is one. No process may still use it.
// It formats the disk at once, so that a Mount during a measurement is fast.
func (p *Pool) Unmount(dir string) error {
	if p == nil || dir == "" {
		return nil
	}
	d := p.mountedOn(dir)
	if d == nil {
		return nil
	}
	err := unix.Unmount(dir, 0)
	if err == nil {
		err = d.format(fileSystems[p.options.FileSystem])
	}
	if err != nil {
		d.close()
		p.disks = slices.DeleteFunc(p.disks, func(other *disk) bool { return other == d })
		return fmt.Errorf("releasing the disk of %s: %w", dir, err)
	}
	d.dir = ""
	return nil
}

// UnmountAll calls Unmount for all file systems.
func (p *Pool) UnmountAll() (err error) {
	if p == nil {
		return nil
	}
	for _, d := range slices.Clone(p.disks) {
		err = errors.Join(err, p.Unmount(d.dir))
	}
	return err
}

// Close removes all disks.
func (p *Pool) Close() {
	if p == nil {
		return
	}
	for _, d := range p.disks {
		d.close()
	}
	p.disks = nil
}

func (d *disk) close() {
	if d.dir != "" {
		_ = unix.Unmount(d.dir, unix.MNT_DETACH) // otherwise, the mount ends with the namespace
	}
	d.syncs.close()
	d.device.close()
}
