package disks

import (
	"errors"
	"fmt"
	"os"
	"os/exec"

	"golang.org/x/sys/unix"
)

// device is a loop device with its image.
type device struct {
	image  *os.File
	loop   *os.File // keeps the device attached
	number uint64   // major and minor
}

// newDevice attaches a new image in dir to a free loop device.
func newDevice(dir string, size int64) (*device, error) {
	image, err := newImage(dir, size)
	if err != nil {
		return nil, fmt.Errorf("creating an image of %d MiB with direct I/O in %s: %w", size>>20, dir, err)
	}
	loop, err := attach(image)
	if err != nil {
		image.Close()
		return nil, fmt.Errorf("attaching a loop device: %w", err)
	}
	d := &device{image: image, loop: loop}
	if err := d.inspect(); err != nil {
		d.close()
		return nil, err
	}
	return d, nil
}

// attach returns a loop device for the image. With direct I/O, its data is not cached a second time, and reaches
// the disk when the file system writes it.
func attach(image *os.File) (*os.File, error) {
	control, err := os.OpenFile("/dev/loop-control", os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	defer control.Close()
	config := unix.LoopConfig{Fd: uint32(image.Fd())}
	config.Info.Flags = unix.LO_FLAGS_AUTOCLEAR | unix.LO_FLAGS_DIRECT_IO
	const attempts = 10
	for attempt := 1; ; attempt++ {
		index, err := unix.IoctlRetInt(int(control.Fd()), unix.LOOP_CTL_GET_FREE)
		if err != nil {
			return nil, err
		}
		loop, err := os.OpenFile(fmt.Sprintf("/dev/loop%d", index), os.O_RDWR, 0)
		if err != nil {
			return nil, err
		}
		err = unix.IoctlLoopConfigure(int(loop.Fd()), &config)
		if err == nil {
			return loop, nil
		}
		loop.Close()
		takenByAnother := errors.Is(err, unix.EBUSY)
		if !takenByAnother || attempt == attempts {
			return nil, err
		}
	}
}

// inspect sets the number of the device, and verifies that the kernel has not fallen back to cached I/O.
func (d *device) inspect() error {
	info, err := unix.IoctlLoopGetStatus64(int(d.loop.Fd()))
	if err != nil {
		return err
	}
	if info.Flags&unix.LO_FLAGS_DIRECT_IO == 0 {
		return errors.New("the loop device cannot use direct I/O; set --dir to a directory on another file system")
	}
	var stat unix.Stat_t
	err = unix.Fstat(int(d.loop.Fd()), &stat)
	d.number = stat.Rdev
	return err
}

// format creates an empty file system.
func (d *device) format(fs fileSystem) error {
	mkfs := exec.Command(fs.mkfs[0], fs.mkfs[1:]...)
	mkfs.Args = append(mkfs.Args, d.loop.Name())
	mkfs.SysProcAttr = &unix.SysProcAttr{Setpgid: true} // Ctrl-C must not turn a cleanup into a failure
	if out, err := mkfs.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", fs.mkfs[0], err, out)
	}
	// When mkfs zeroes a range, such as the journal, the loop device turns it into a hole.
	return fillHoles(d.image)
}

func (d *device) close() {
	d.loop.Close()
	d.image.Close()
}
