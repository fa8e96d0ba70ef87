package harness

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"time"
)

// Process is a command that can be started again after it has ended. It does not inherit the ONCED_
// variables of the parent, and on Linux it ends when the parent ends, even if the parent is killed.
//
// The exported fields may be changed while the process is not running. The methods are safe for
// concurrent use.
type Process struct {
	Args []string // program and arguments
	Env  []string // NAME=value, in addition to the parent's environment
	Log  string   // file to which stdout and stderr are appended

	Stdin, Stdout *os.File // if both are set, only stderr goes to Log

	mu  sync.Mutex
	run *run // nil before the first start
}

// run is one execution of a process.
type run struct {
	cmd  *exec.Cmd
	done chan struct{} // closed when the process has ended
	err  error         // set before done is closed
}

// errNotStarted is the error of a process that was never started.
var errNotStarted = errors.New("not started")

// neverStarted stands for the run of a process that was never started.
var neverStarted = func() *run {
	r := &run{cmd: &exec.Cmd{}, done: make(chan struct{}), err: errNotStarted}
	close(r.done)
	return r
}()

// Start starts the process. It must not be running.
func (p *Process) Start() error {
	log, err := os.OpenFile(p.Log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("opening the log: %w", err)
	}
	defer log.Close() // the child process has its own descriptor
	r := &run{cmd: exec.Command(p.Args[0], p.Args[1:]...), done: make(chan struct{})}
	r.cmd.Stdout, r.cmd.Stderr = log, log
	if p.Stdin != nil && p.Stdout != nil {
		r.cmd.Stdin, r.cmd.Stdout = p.Stdin, p.Stdout
	}
	r.cmd.SysProcAttr = childAttributes()
	for _, entry := range os.Environ() {
		if !strings.HasPrefix(entry, "ONCED_") {
			r.cmd.Env = append(r.cmd.Env, entry)
		}
	}
	r.cmd.Env = append(r.cmd.Env, p.Env...)
	if err := r.cmd.Start(); err != nil {
		return err
	}
	go func() {
		if r.err = r.cmd.Wait(); r.err == nil {
			r.err = errors.New("exit status 0")
		}
		close(r.done)
	}()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.run = r
	return nil
}

func (p *Process) current() *run {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.run == nil {
		return neverStarted
	}
	return p.run
}

// Done returns a channel that is closed when the process has ended. It is closed before the first
// start.
func (p *Process) Done() <-chan struct{} { return p.current().done }

// Running reports whether the process was started and has not ended.
func (p *Process) Running() bool {
	select {
	case <-p.Done():
		return false
	default:
		return true
	}
}

// Err waits until the process has ended and describes how. It is never nil.
func (p *Process) Err() error {
	r := p.current()
	<-r.done
	return r.err
}

// ExitCode waits until the process has ended and returns its exit code, or -1 if a signal ended it.
func (p *Process) ExitCode() int {
	r := p.current()
	<-r.done
	return r.cmd.ProcessState.ExitCode()
}

// PID returns the process ID, or 0 before the first start.
func (p *Process) PID() int {
	if child := p.current().cmd.Process; child != nil {
		return child.Pid
	}
	return 0
}

// Signal sends s. It returns an error if the process has ended.
// On Linux, it waits for SIGSTOP to take effect, because a busy machine lets the process work on for a while.
func (p *Process) Signal(s syscall.Signal) error {
	child := p.current().cmd.Process
	if child == nil {
		return errNotStarted
	}
	err := child.Signal(s)
	if err == nil && s == syscall.SIGSTOP {
		awaitStop(child.Pid)
	}
	return err
}

// Kill ends the process with SIGKILL, like a crash, and waits for it.
func (p *Process) Kill() {
	_ = p.Signal(syscall.SIGKILL) // fails only if the process has ended
	<-p.Done()
}

// KillGroup is like Kill. On Linux, it also kills the processes that this one has started.
func (p *Process) KillGroup() {
	if pid := p.PID(); pid != 0 {
		killGroup(pid)
	}
	p.Kill()
}

// Stop ends the process with SIGTERM and waits for it. After timeout, it kills the process and
// returns an error.
func (p *Process) Stop(timeout time.Duration) error {
	if p.Signal(syscall.SIGTERM) != nil {
		return nil // it has ended
	}
	select {
	case <-p.Done():
		return nil
	case <-time.After(timeout):
		p.Kill()
		return fmt.Errorf("process %d did not end within %s of SIGTERM and was killed", p.PID(), timeout)
	}
}

// LogTail returns the last lines of the log.
func (p *Process) LogTail(lines int) string {
	raw, err := os.ReadFile(p.Log)
	if err != nil {
		return err.Error()
	}
	all := strings.Split(strings.TrimSpace(string(raw)), "\n")
	return strings.Join(all[max(0, len(all)-lines):], "\n")
}
