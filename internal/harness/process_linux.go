package harness

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"syscall"
	"time"
)

// childAttributes puts the child into its own process group, so that Ctrl-C reaches only the
// parent, which then stops its children in order. The kernel kills the child if the parent is
// killed.
func childAttributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}

func killGroup(pid int) {
	_ = syscall.Kill(-pid, syscall.SIGKILL) // fails only if all its processes have ended
}

// awaitStop waits until all threads of a child have stopped. It gives up after two seconds,
// because a thread cannot stop while it waits for a stalled disk.
func awaitStop(pid int) {
	for start := time.Now(); time.Since(start) < 2*time.Second; time.Sleep(time.Millisecond) {
		threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", pid)) // The pattern is valid.
		if !slices.ContainsFunc(threads, canRun) {
			return
		}
	}
}

var runningOrWaiting = regexp.MustCompile(`\) [RSD] `)

func canRun(statFile string) bool {
	stat, _ := os.ReadFile(statFile) // fails only if the thread has ended
	return runningOrWaiting.Match(stat)
}

// delayForks keeps this process from starting children until resume is called.
func delayForks() (resume func()) {
	syscall.ForkLock.RLock()
	return syscall.ForkLock.RUnlock
}
