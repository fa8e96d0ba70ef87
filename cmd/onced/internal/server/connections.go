package server

import (
	"container/list"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/onced/onced/internal/intake"
)

// silentBytes lets half of the connections be silent.
const silentBytes = 2 * intake.ConnectionBytes

// minSilence is how long a connection can go without a complete request before it must make room.
const minSilence = time.Second

// connectionLimit limits the connections of an http.Server, because no budget sees their own memory. At a limit, a new
// connection replaces the one that has been without a request for longest, or waits.
type connectionLimit struct {
	memory   int64 // 0 means no limit
	stopping func() bool

	mu     sync.Mutex
	open   map[net.Conn]*list.Element // the element is nil while the connection has a request
	silent list.List                  // of silentConn, the oldest first
}

type silentConn struct {
	net.Conn
	since time.Time
}

func newConnectionLimit(memory int64, stopping func() bool) *connectionLimit {
	return &connectionLimit{memory: memory, stopping: stopping, open: map[net.Conn]*list.Element{}}
}

// track is a http.Server.ConnState function. While it waits, the server accepts nothing.
func (l *connectionLimit) track(conn net.Conn, state http.ConnState) {
	for state == http.StateNew && !l.makeRoom() && !l.stopping() {
		time.Sleep(10 * time.Millisecond)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, isOpen := l.open[conn]; !isOpen && state != http.StateNew {
		return // It has made room. HTTP/2 can also report a state after the end.
	}
	l.forget(conn)
	switch state {
	case http.StateNew, http.StateIdle:
		l.open[conn] = l.silent.PushBack(silentConn{conn, time.Now()})
	case http.StateActive:
		l.open[conn] = nil
	}
}

// makeRoom reports whether there is room for another connection.
func (l *connectionLimit) makeRoom() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	needed := max(int64(len(l.open))*intake.ConnectionBytes, int64(l.silent.Len())*silentBytes)
	if l.memory == 0 || needed < l.memory {
		return true
	}
	first := l.silent.Front()
	if first == nil {
		return false
	}
	oldest := first.Value.(silentConn)
	if time.Since(oldest.since) < minSilence {
		return false
	}
	l.forget(oldest.Conn)
	go oldest.Close() // With TLS, this can wait for the client.
	return true
}

// forget requires mu.
func (l *connectionLimit) forget(conn net.Conn) {
	if element := l.open[conn]; element != nil {
		l.silent.Remove(element)
	}
	delete(l.open, conn)
}
