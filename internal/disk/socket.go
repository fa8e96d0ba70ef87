package disk

import (
	"fmt"
	"net"
	"os"
	"syscall"
)

// socketAdvice explains a failure to listen or to connect.
func socketAdvice(op *net.OpError, errno syscall.Errno) string {
	listening := op.Op == "listen"
	if socket, ok := op.Addr.(*net.UnixAddr); ok {
		return unixSocketAdvice(socket.Name, listening, errno)
	}
	port := 0
	if addr, ok := op.Addr.(*net.TCPAddr); ok {
		port = addr.Port
	}
	denied := errno == syscall.EACCES || errno == syscall.EPERM
	switch {
	case listening && errno == syscall.EADDRINUSE:
		return fmt.Sprintf("another process, or another setting of this one, already uses port %d: "+
			"stop that process (`lsof -i :%[1]d` finds it), or choose another port", port)
	case listening && errno == syscall.EADDRNOTAVAIL:
		return "no network interface of this machine has that IP address: " +
			"listen on one of its addresses, or on 0.0.0.0 for all of them"
	case listening && errno == syscall.EACCES && port > 0 && port < 1024:
		return fmt.Sprintf("user %s cannot listen on a port below 1024: choose a higher port, "+
			"or grant CAP_NET_BIND_SERVICE (AmbientCapabilities in a systemd unit)", userName(os.Geteuid()))
	case denied:
		return "a firewall or a security policy of this machine forbids it: check their rules"
	case errno == syscall.EAFNOSUPPORT:
		return "this machine or its sandbox does not allow that kind of address: use IPv4, or enable IPv6"
	case errno == syscall.EADDRNOTAVAIL:
		return "this machine has no free local port or no source address for the connection: " +
			"check the number of its connections, and its network interfaces"
	case errno == syscall.ECONNREFUSED:
		return "nothing listens at that address: check that the process is running, and that the host and the port are right"
	case errno == syscall.EHOSTUNREACH, errno == syscall.ENETUNREACH, errno == syscall.EHOSTDOWN, errno == syscall.ENETDOWN:
		return "this machine cannot reach that host: check the address, the routes, and the firewalls, and that the host is up"
	}
	return ""
}

func unixSocketAdvice(path string, listening bool, errno syscall.Errno) string {
	switch {
	case errno == syscall.EADDRINUSE:
		return "a file with the socket's name exists: stop the process that listens on it, or choose another path"
	case errno == syscall.ECONNREFUSED, errno == syscall.ENOENT && !listening:
		return "nothing listens on that socket: check that the process is running, and that the path is right"
	case errno == syscall.ENOENT:
		return "the socket's directory does not exist: create it"
	case listening:
		return fileCall{op: "bind", path: absolute(path)}.advice(errno)
	case errno == syscall.EACCES:
		// The socket must keep its owner, which is the server.
		return fmt.Sprintf("user %s needs write access to the socket, and access to its directory: "+
			"run as the socket's owner, or join its group", userName(os.Geteuid()))
	}
	return ""
}

// lookupAdvice explains a failure to resolve a host name.
func lookupAdvice(lookup *net.DNSError) string {
	if lookup.IsNotFound {
		return fmt.Sprintf("the name %s is unknown to this machine: check its spelling, and its entry in DNS or /etc/hosts", lookup.Name)
	}
	return fmt.Sprintf("the name %s could not be resolved: check the name servers in /etc/resolv.conf", lookup.Name)
}
