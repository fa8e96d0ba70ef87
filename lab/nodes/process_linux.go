package nodes

import "syscall"

// childAttributes puts the child into its own process group, so that Ctrl-C reaches only the
// parent, which then stops its children in order. The kernel kills the child if the parent is
// killed.
func childAttributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}

func killGroup(pid int) {
	_ = syscall.Kill(-pid, syscall.SIGKILL) // fails only if all its processes have ended
}

// delayForks keeps this process from starting children until resume is called.
func delayForks() (resume func()) {
	syscall.ForkLock.RLock()
	return syscall.ForkLock.RUnlock
}
