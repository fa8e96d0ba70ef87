package disks

import (
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"
)

// tracepointIDs returns the kernel's IDs of tracepoints. It mounts tracefs below dir for a moment, because not every
// machine has it mounted.
func tracepointIDs(dir string, names []string) (ids []uint64, err error) {
	tracefs, err := os.MkdirTemp(dir, "tracefs")
	if err != nil {
		return nil, err
	}
	defer os.Remove(tracefs)
	if err := unix.Mount("tracefs", tracefs, "tracefs", 0, ""); err != nil {
		return nil, fmt.Errorf("mounting tracefs: %w", err)
	}
	defer unix.Unmount(tracefs, unix.MNT_DETACH)
	for _, name := range names {
		raw, err := os.ReadFile(filepath.Join(tracefs, "events", name, "id"))
		if err != nil {
			return nil, fmt.Errorf("%w; load the file system's module with modprobe", err)
		}
		id, err := strconv.ParseUint(strings.TrimSpace(string(raw)), 10, 64)
		if err != nil {
			return nil, err
		}
		ids = append(ids, id)
	}
	return ids, nil
}

// counter counts how often any process passes a file system's tracepoints for one device. It has the descriptor of
// a perf event for each tracepoint and CPU.
//
// The tracepoints of fsync and fdatasync themselves would put every system call of the machine on a slower path.
type counter []int

// newCounter starts to count on the CPUs that this process and its children can use.
// Close the counter even after an error.
func newCounter(tracepoints []uint64, device uint64) (c counter, err error) {
	var cpus unix.CPUSet
	if err := unix.SchedGetaffinity(0, &cpus); err != nil {
		return nil, err
	}
	const (
		minorBits  = 20 // of a device number within the kernel
		anyProcess = -1
		noGroup    = -1
	)
	filter := fmt.Sprintf("dev == %d", unix.Major(device)<<minorBits|unix.Minor(device))
	for cpu, left := 0, cpus.Count(); left > 0; cpu++ {
		if !cpus.IsSet(cpu) {
			continue
		}
		left--
		for _, id := range tracepoints {
			event := unix.PerfEventAttr{Type: unix.PERF_TYPE_TRACEPOINT, Config: id}
			event.Size = uint32(unsafe.Sizeof(event))
			fd, err := unix.PerfEventOpen(&event, anyProcess, cpu, noGroup, unix.PERF_FLAG_FD_CLOEXEC)
			if err != nil {
				return c, fmt.Errorf("opening a perf event to count syncs: %w", err)
			}
			c = append(c, fd)
			if err := setFilter(fd, filter); err != nil {
				return c, fmt.Errorf("limiting a perf event to one device: %w", err)
			}
		}
	}
	return c, nil
}

func setFilter(fd int, filter string) error {
	text, err := unix.BytePtrFromString(filter)
	if err != nil {
		return err
	}
	_, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), unix.PERF_EVENT_IOC_SET_FILTER, uintptr(unsafe.Pointer(text)))
	if errno != 0 {
		return errno
	}
	return nil
}

func (c counter) read() (sum int64, err error) {
	var value [8]byte
	for _, fd := range c {
		if _, err := unix.Read(fd, value[:]); err != nil {
			return 0, err
		}
		sum += int64(binary.NativeEndian.Uint64(value[:]))
	}
	return sum, nil
}

func (c counter) close() {
	for _, fd := range c {
		unix.Close(fd)
	}
}
