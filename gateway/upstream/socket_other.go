//go:build !linux

package upstream

import "syscall"

// freePortOnClose does nothing, because only Linux has the option.
func freePortOnClose(string, string, syscall.RawConn) error { return nil }
