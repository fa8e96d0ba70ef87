package server

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"

	"github.com/onced/onced/internal/oserr"
)

// listenAt opens the port of a setting.
func listenAt(setting, addr string) (net.Listener, error) {
	listener, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", setting, oserr.Explain(err))
	}
	return listener, nil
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
		l.log.Error("cannot accept connections", "error", oserr.Explain(err))
	}
	return conn, err
}
