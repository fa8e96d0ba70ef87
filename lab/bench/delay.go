package main

import (
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"time"
)

// delayedVariable is set in the environment of a benchmark whose syncs are delayed already.
const delayedVariable = "ONCED_BENCH_DELAYED"

// delaySyncs starts this program again under strace, which delays each disk sync of it and of all processes that it
// starts. It returns nil if there is nothing to do.
func delaySyncs(delay time.Duration) error {
	if delay == 0 || os.Getenv(delayedVariable) != "" {
		return nil
	}
	strace, err := exec.LookPath("strace")
	if err != nil {
		return fmt.Errorf("--sync-delay needs strace (Debian: apt-get install strace): %w", err)
	}
	// Even with --seccomp-bpf, strace stops a new thread at every system call until it has made one that is traced. That
	// would slow down all threads that never sync. Each thread of Go begins with sigaltstack, and each of glibc with
	// set_robust_list. With -D, the benchmark keeps this process ID, and so receives its signals.
	args := []string{
		strace, "-D", "-f", "--seccomp-bpf", "-o", os.DevNull, "-e", "trace=fsync,fdatasync,sigaltstack,set_robust_list",
		"-e", fmt.Sprintf("inject=fsync,fdatasync:delay_enter=%dus", delay.Microseconds()),
	}
	return syscall.Exec(strace, append(args, os.Args...), append(os.Environ(), delayedVariable+"=1"))
}
