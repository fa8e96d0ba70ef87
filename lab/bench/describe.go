package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/onced/onced/lab/bench/disks"
	"github.com/onced/onced/lab/bench/report"
)

// describe adds the machine, the settings, and the versions to the report.
func (b *benchmark) describe() error {
	machine, err := describeMachine(b.scratch, b.programs.Disks, b.syncDelay)
	if err != nil {
		return err
	}
	b.report.Info = append(machine,
		fmt.Sprintf("Random UUIDs, responses of %d bytes, a table filled with %s keys", responseBytes, report.Number(float64(b.fill))),
		fmt.Sprintf("Measurements of %s (pairs with %d callers, steady) and %s (others), tombstones of %s", b.duration, mainCallers, b.short, b.tombstone),
	)
	if b.runs > 1 {
		b.report.Info = append(b.report.Info, fmt.Sprintf("Medians of %d runs (lowest–highest)", b.runs))
	}
	if b.goMaxProcs != 0 {
		b.report.Info = append(b.report.Info, fmt.Sprintf("GOMAXPROCS=%d for each onced, etcd, NATS, and raft server", b.goMaxProcs))
	}
	for name, command := range map[string]string{"redis": "redis-server --version", "postgres": "postgres --version"} {
		if slices.Contains(b.systems, name) {
			out, _ := exec.Command("sh", "-c", command).Output() // if it is not installed, the report says so
			b.report.Info = append(b.report.Info, strings.TrimSpace(string(out)))
		}
	}
	if slices.Contains(b.systems, "nats") {
		out, err := exec.Command(b.programs.NATS, "version").Output()
		if err != nil {
			return fmt.Errorf("reading the version of NATS: %w", err)
		}
		b.report.Info = append(b.report.Info, strings.TrimSpace(string(out)))
	}
	b.report.Info = slices.DeleteFunc(b.report.Info, func(line string) bool { return line == "" })
	return nil
}

// describeMachine returns the date, the CPUs, and the speed of the disk that contains dir.
// If there is a pool, it describes one of its disks instead.
func describeMachine(dir string, pool *disks.Pool, syncDelay time.Duration) ([]string, error) {
	if pool != nil {
		dir = filepath.Join(dir, "probe")
	}
	if err := pool.Mount(dir); err != nil {
		return nil, err
	}
	sync, err := syncTime(dir)
	err = errors.Join(err, pool.Unmount(dir))
	if err != nil {
		return nil, fmt.Errorf("measuring a disk sync: %w", err)
	}
	kernel, _ := os.ReadFile("/proc/sys/kernel/osrelease")
	lines := []string{
		time.Now().UTC().Format("2006-01-02 15:04 UTC"),
		fmt.Sprintf("%d CPUs%s, Linux %s, %s", runtime.NumCPU(), cpuModel(), strings.TrimSpace(string(kernel)), runtime.Version()),
	}
	if pool != nil {
		lines = append(lines, "File system: "+pool.String())
	}
	const format = "Disk sync: %.2f ms (median for writes of 4 KiB), including a delay of %s"
	return append(lines, fmt.Sprintf(format, milliseconds(sync), syncDelay)), nil
}

// cpuModel returns the model of the CPU in parentheses, or "" if the kernel does not report it.
func cpuModel() string {
	info, _ := os.ReadFile("/proc/cpuinfo")
	if model := regexp.MustCompile(`(?m)^model name\s*: (.+)$`).FindSubmatch(info); model != nil {
		return fmt.Sprintf(" (%s)", model[1])
	}
	return ""
}

// syncTime returns the median time that it takes to append 4 KiB to a file in dir and sync it.
func syncTime(dir string) (time.Duration, error) {
	file, err := os.Create(filepath.Join(dir, "sync"))
	if err != nil {
		return 0, err
	}
	defer os.Remove(file.Name())
	defer file.Close()
	const maxSyncs, maxTime = 200, 2 * time.Second
	var times []time.Duration
	for block, began := make([]byte, 4<<10), time.Now(); len(times) < maxSyncs && time.Since(began) < maxTime; {
		start := time.Now()
		if _, err := file.Write(block); err != nil {
			return 0, err
		}
		if err := syscall.Fdatasync(int(file.Fd())); err != nil {
			return 0, err
		}
		times = append(times, time.Since(start))
	}
	slices.Sort(times)
	return times[len(times)/2], nil
}
