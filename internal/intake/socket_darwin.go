package intake

import "golang.org/x/sys/unix"

// hasEnded reports whether a socket has received the end of its TCP connection.
func hasEnded(fd int) bool {
	const established = 4 // TCPS_ESTABLISHED in netinet/tcp_fsm.h
	info, err := unix.GetsockoptTCPConnectionInfo(fd, unix.IPPROTO_TCP, unix.TCP_CONNECTION_INFO)
	return err == nil && info.State != established
}
