package intake

import "golang.org/x/sys/unix"

// hasEnded reports whether a socket has received the end of its TCP connection.
func hasEnded(fd int) bool {
	info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
	return err == nil && info.State != unix.BPF_TCP_ESTABLISHED // BPF has the same numbers as TCP_INFO.
}
