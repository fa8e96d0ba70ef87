//go:build !linux

package harness

import "syscall"

func childAttributes() *syscall.SysProcAttr { return nil }

func killGroup(int) {}

func awaitStop(int) {}

// delayForks does nothing, because package net takes syscall.ForkLock itself on some systems.
func delayForks() (resume func()) { return func() {} }
