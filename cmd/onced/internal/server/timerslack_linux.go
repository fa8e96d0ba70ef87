package server

import (
	"fmt"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/internal/usertext"
)

const (
	// timerSlackVar is the environment variable for the timer slack of onced serve and onced gateway. It is not a
	// setting like others, because it applies before the process reads its settings.
	timerSlackVar = "ONCED_TIMER_SLACK"

	defaultTimerSlack = time.Millisecond
	maxTimerSlack     = 10 * time.Millisecond
)

// SetTimerSlack lets the kernel wake this process up to a millisecond late, which saves up to a quarter of a node's
// CPU time. Whenever a Go process has work, one of the runtime's threads wakes every 20 µs to look after the others.
//
// Each thread has its own timer slack, which new threads inherit. Go can change all threads only in a program without
// cgo, so a binary that was built with cgo keeps the system's timer slack.
func SetTimerSlack() error {
	slack := defaultTimerSlack
	if value := os.Getenv(timerSlackVar); value != "" {
		var err error
		if slack, err = usertext.ParseDuration(value); err != nil || slack < 0 || slack > maxTimerSlack {
			return cli.Refuse(fmt.Errorf("%s is %q; use a duration from 0 to %s, where 0 keeps the system's", timerSlackVar, value, maxTimerSlack))
		}
	}
	current, err := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0)
	if err == nil && int64(current) < slack.Nanoseconds() {
		// Some container runtimes do not support timer slack. Everything works without it.
		_, _, _ = syscall.AllThreadsSyscall(syscall.SYS_PRCTL, unix.PR_SET_TIMERSLACK, uintptr(slack.Nanoseconds()), 0)
	}
	return nil
}
