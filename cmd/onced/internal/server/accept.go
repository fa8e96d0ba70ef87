package server

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"syscall"
	"time"

	"github.com/onced/onced/internal/disk"
)

// listenAt opens the port of a setting.
func (l *listeners) listenAt(setting, addr string) (net.Listener, error) {
	listener, err := net.Listen("tcp", addr)
	if op, ok := errors.AsType[*net.OpError](err); ok && errors.Is(err, syscall.EADDRINUSE) {
		if other := l.settingAt(op.Addr); other != "" { // The result does not wrap err, because waiting cannot help.
			return nil, fmt.Errorf("%s: %s is already in use as %s; give each setting its own port", setting, addr, other)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", setting, disk.Explain(err))
	}
	return listener, nil
}

// settingAt returns the setting whose open port covers addr, or "".
func (l *listeners) settingAt(addr net.Addr) string {
	wanted, _ := addr.(*net.TCPAddr)
	for setting, listener := range map[string]net.Listener{"http_addr": l.api.listener, "gateway_addr": l.gatewayServer.listener, "redis_addr": l.redisListener} {
		if listener == nil || wanted == nil {
			continue
		}
		open, ok := listener.Addr().(*net.TCPAddr)
		if ok && open.Port == wanted.Port && (open.IP.Equal(wanted.IP) || open.IP.IsUnspecified() || wanted.IP == nil || wanted.IP.IsUnspecified()) {
			return setting
		}
	}
	return ""
}

// loggedListener logs why connections cannot be accepted, which http.Server would only retry. One goroutine calls Accept.
type loggedListener struct {
	net.Listener
	log     *slog.Logger
	nextLog time.Time
}

// Accept implements net.Listener.
func (l *loggedListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil && !errors.Is(err, net.ErrClosed) && time.Now().After(l.nextLog) {
		l.nextLog = time.Now().Add(10 * time.Second)
		l.log.Error("cannot accept connections", "error", disk.Explain(err))
	}
	return conn, err
}
