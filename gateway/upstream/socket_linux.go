package upstream

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// freePortOnClose keeps a closed connection out of TIME_WAIT, where it would hold its port for a minute. With a connection
// for each protected request, Linux's ports would last for about 470 requests per second.
//
// The upstream still receives all data and the normal end of the stream. The kernel resets the connection only after the
// upstream has acknowledged both. A reset in place of the close would make servers log an error, or abort their work.
func freePortOnClose(_, _ string, c syscall.RawConn) error {
	return c.Control(func(fd uintptr) {
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_LINGER2, -1) // The connection works without it.
	})
}
