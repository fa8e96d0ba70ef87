package server

import (
	"container/list"
	"net"
	"net/http"
	"sync"
	"time"
)

// connectionBytes is the usable memory for each silent connection of a port. It is about twice what a connection needs
// while the longest possible headers arrive.
const connectionBytes = 256 << 10

// minSilence is how long a connection can go without a complete request before it must make room.
const minSilence = time.Second

// connectionLimit limits the connections of an http.Server that have no request, because no budget sees them. At the limit,
// a new connection replaces the oldest one. Those with a request do not count, because streams would block the port.
type connectionLimit struct {
	max int64 // 0 means no limit

	mu       sync.Mutex
	silent   list.List // of silentConn, the oldest first
	elements map[net.Conn]*list.Element
}

type silentConn struct {
	net.Conn
	since time.Time
}

func newConnectionLimit(max int64) *connectionLimit {
	return &connectionLimit{max: max, elements: map[net.Conn]*list.Element{}}
}

// track is a http.Server.ConnState function. While it waits, the server accepts nothing.
func (l *connectionLimit) track(conn net.Conn, state http.ConnState) {
	for state == http.StateNew && !l.makeRoom() {
		time.Sleep(10 * time.Millisecond)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.forget(conn)
	if state == http.StateNew || state == http.StateIdle {
		l.elements[conn] = l.silent.PushBack(silentConn{conn, time.Now()})
	}
}

// makeRoom reports whether there is room for another connection.
func (l *connectionLimit) makeRoom() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.max == 0 || int64(l.silent.Len()) < l.max {
		return true
	}
	oldest := l.silent.Front().Value.(silentConn)
	if time.Since(oldest.since) < minSilence {
		return false
	}
	l.forget(oldest.Conn)
	go oldest.Close() // With TLS, this can wait for the client.
	return true
}

// forget requires mu.
func (l *connectionLimit) forget(conn net.Conn) {
	if element := l.elements[conn]; element != nil {
		l.silent.Remove(element)
		delete(l.elements, conn)
	}
}
