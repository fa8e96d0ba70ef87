package system

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/onced/onced/internal/harness"
)

// CPUTime is the CPU time that the processes of a system have used, in user and kernel mode.
type CPUTime struct {
	total   time.Duration
	servers []time.Duration // each process that stores data
}

// CPU returns the CPU time that the system has used since it was started.
func (s *System) CPU() (c CPUTime, err error) {
	stores := s.storeProcesses()
	for _, p := range s.processes() {
		used, err := cpu([]int{p.PID()})
		if err != nil {
			return c, err
		}
		c.total += used
		if slices.Contains(stores, p) {
			c.servers = append(c.servers, used)
		}
	}
	return c, nil
}

// Since returns the CPU time that all processes have used since an earlier measurement, and that of
// the busiest process that stores data. No process may have been replaced in the meantime.
func (c CPUTime) Since(before CPUTime) (total, busiest time.Duration) {
	for i, used := range c.servers {
		busiest = max(busiest, used-before.servers[i])
	}
	return c.total - before.total, busiest
}

// Memory returns the memory that the processes that store data have allocated. It does not include
// pages of files, which the kernel can reclaim. Shared pages count once.
func (s *System) Memory() (bytes int64, err error) { return memory(pidsOf(s.storeProcesses())) }

// Usage is what a process has used since it was started.
type Usage struct {
	CPU            time.Duration
	Read           int64 // bytes from files and sockets, also from the kernel's cache
	Written        int64 // bytes for the disk, to all files
	Resident, Peak int64 // bytes of memory: now, and at most
}

// UsageOf returns the usage of a process.
func UsageOf(pid int) (u Usage, err error) {
	var errs [5]error
	u.CPU, errs[0] = cpu([]int{pid})
	u.Written, errs[1] = procValue(pid, "io", "write_bytes")
	u.Resident, errs[2] = procValue(pid, "status", "VmRSS")
	u.Peak, errs[3] = procValue(pid, "status", "VmHWM")
	u.Read, errs[4] = procValue(pid, "io", "rchar")
	u.Resident, u.Peak = u.Resident<<10, u.Peak<<10
	return u, errors.Join(errs[:]...)
}

// OwnUsage returns the CPU time and the resident memory of a process without its children. It is cheaper than UsageOf.
func OwnUsage(pid int) (Usage, error) {
	fields, err := stat(pid)
	if err != nil {
		return Usage{}, err
	}
	user, userErr := strconv.Atoi(fields[11])
	kernel, kernelErr := strconv.Atoi(fields[12])
	kib, err := procValue(pid, "status", "VmRSS")
	used := time.Duration(user+kernel) * time.Second / clockTicks
	return Usage{CPU: used, Resident: kib << 10}, errors.Join(userErr, kernelErr, err)
}

// procValue returns the number in the line "NAME: NUMBER" of a file in /proc/PID.
func procValue(pid int, file, name string) (n int64, err error) {
	raw, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", pid, file))
	if err == nil {
		_, rest, _ := strings.Cut("\n"+string(raw), "\n"+name+":")
		_, err = fmt.Sscan(rest, &n)
	}
	if err != nil {
		return 0, fmt.Errorf("reading %s of process %d: %w", name, pid, err)
	}
	return n, nil
}

// DiskPerCopy returns the disk space that each copy of the data uses, without and with the logs.
func (s *System) DiskPerCopy() (tables, total int64, err error) {
	for _, dir := range s.Data {
		all, err := diskUsage(dir)
		if err != nil {
			return 0, 0, err
		}
		total += all
		found, _ := filepath.Glob(filepath.Join(dir, s.tables)) // fails only for an invalid pattern
		for _, table := range found {
			size, err := diskUsage(table)
			if err != nil {
				return 0, 0, err
			}
			tables += size
		}
	}
	copies := int64(max(len(s.Data), 1))
	return tables / copies, total / copies, nil
}

func pidsOf(processes []*harness.Process) (pids []int) {
	for _, p := range processes {
		pids = append(pids, p.PID())
	}
	return pids
}

// isGone reports whether err means that a process has ended.
func isGone(err error) bool { return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ESRCH) }

// clockTicks is the number of ticks per second in /proc/PID/stat on every architecture that Go
// supports.
const clockTicks = 100

// cpu returns the CPU time of the processes, their children, and the children that have ended.
func cpu(pids []int) (time.Duration, error) {
	ticks := 0
	for _, pid := range withChildren(pids) {
		fields, err := stat(pid)
		if isGone(err) {
			continue
		}
		if err != nil {
			return 0, fmt.Errorf("reading the CPU time of process %d: %w", pid, err)
		}
		for _, field := range fields[11:15] { // utime, stime, cutime, and cstime
			n, err := strconv.Atoi(field)
			if err != nil {
				return 0, fmt.Errorf("reading the CPU time of process %d: %w", pid, err)
			}
			ticks += n
		}
	}
	return time.Duration(ticks) * time.Second / clockTicks, nil
}

// stat returns the fields of /proc/PID/stat after the name of the program, which can contain
// spaces. Field 0 is the state, and field 1 is the parent.
func stat(pid int) ([]string, error) {
	raw, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return nil, err
	}
	fields := strings.Fields(string(raw[bytes.LastIndexByte(raw, ')')+1:]))
	if len(fields) < 15 {
		return nil, fmt.Errorf("unexpected content: %s", raw)
	}
	return fields, nil
}

// withChildren returns the processes and all their descendants.
func withChildren(pids []int) []int {
	children := map[string][]int{}
	all, _ := filepath.Glob("/proc/[0-9]*") // fails only for an invalid pattern
	for _, dir := range all {
		pid, _ := strconv.Atoi(filepath.Base(dir))
		if fields, err := stat(pid); err == nil {
			children[fields[1]] = append(children[fields[1]], pid)
		}
	}
	pids = slices.Clone(pids)
	for i := 0; i < len(pids); i++ {
		pids = append(pids, children[strconv.Itoa(pids[i])]...)
	}
	return pids
}

func memory(pids []int) (sum int64, err error) {
	for _, pid := range withChildren(pids) {
		kib, err := procValue(pid, "smaps_rollup", "Pss_Anon")
		if err != nil && !isGone(err) {
			return 0, err
		}
		sum += kib << 10
	}
	return sum, nil
}

// diskUsage returns the disk space of all files below dir. Holes in files do not count.
func diskUsage(dir string) (sum int64, err error) {
	err = filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() && filepath.Ext(path) != ".tmp" { // A node's ballast does not depend on its keys.
			var info fs.FileInfo
			if info, err = entry.Info(); err == nil {
				sum += info.Sys().(*syscall.Stat_t).Blocks * 512
			}
		}
		if errors.Is(err, fs.ErrNotExist) {
			return nil // removed in the meantime
		}
		return err
	})
	return sum, err
}
