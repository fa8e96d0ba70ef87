package peer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"time"

	"github.com/onced/onced/internal/disk"
)

const (
	handshakeTimeout = 5 * time.Second  // for TLS and the preface
	dialTimeout      = 5 * time.Second  // for the connection of a call, including the handshake
	trialTimeout     = 3 * time.Second  // for a connection that tests new credentials
	writeTimeout     = 30 * time.Second // for a write of a call
)

// keepAlive detects a broken connection after about 30 seconds.
var keepAlive = net.KeepAliveConfig{Enable: true, Idle: 15 * time.Second, Interval: 5 * time.Second, Count: 3}

// accept accepts connections until the port is closed.
func (p *Port) accept() {
	var pause time.Duration
	for {
		c, err := p.listener.Accept()
		if err == nil {
			pause = 0
			p.startHandshake(c)
			continue
		}
		if p.ctx.Err() != nil {
			return
		}
		// Usually, the process has no file descriptors left.
		pause = min(max(2*pause, 5*time.Millisecond), time.Second)
		if p.logLimiter.allow("accept") {
			p.cfg.Logger.Error("accepting a connection on the cluster port", "error", disk.Explain(err))
		}
		select {
		case <-time.After(pause):
		case <-p.ctx.Done():
			return
		}
	}
}

func (p *Port) startHandshake(c net.Conn) {
	if !p.handshakes.begin(p.ctx, c) {
		c.Close()
		return
	}
	p.running.Go(func() {
		defer p.handshakes.end(c)
		defer context.AfterFunc(p.ctx, func() { c.Close() })()
		if err := p.identify(c); err != nil {
			c.Close()
			p.logRefused(c.RemoteAddr(), err)
		}
	})
}

// identify performs the server's side of the handshake and passes the connection on.
func (p *Port) identify(raw net.Conn) error {
	if err := raw.SetDeadline(time.Now().Add(handshakeTimeout)); err != nil {
		return err
	}
	secured, err := p.cfg.TLS.accept(p.ctx, raw)
	if err != nil {
		return err
	}
	pre, err := readPreface(secured)
	if err != nil {
		return err
	}
	if refusal := p.refusalOf(pre); refusal != "" {
		_ = writeAcceptance(secured, refusal)
		return fmt.Errorf("node %s: %s", printable(pre.from), refusal)
	}
	c := &conn{Conn: secured, port: p, writeTimeout: writeTimeout, raft: pre.kind == kindRaft}
	if !p.handshakes.keep(raw) || !p.track(c) {
		return net.ErrClosed
	}
	err = writeAcceptance(secured, "")
	if err == nil {
		err = raw.SetDeadline(time.Time{})
	}
	if err != nil {
		c.Close()
		return err
	}
	listener := p.calls
	if pre.kind == kindRaft {
		listener = p.raftListener()
	}
	if listener == nil { // Raft has stopped in the meantime
		c.Close()
		return nil
	}
	listener.offer(p.ctx, c)
	return nil
}

// refusalOf returns why a connection is refused, or "" if it is accepted.
func (p *Port) refusalOf(pre preface) string {
	self := p.cfg.ServerID
	// Raft needs the exact data directory. For calls, the node's name is enough.
	expected := pre.to == self || pre.kind == kindCalls && (pre.to == "" || pre.to == NodeName(self))
	if !expected {
		p.noteClaim(pre)
		return fmt.Sprintf("this is the address of node %s, not of node %s", self, printable(pre.to))
	}
	if pre.kind == kindCalls {
		return "" // Mux checks the cluster of each call, because some calls are for any node
	}
	own := p.mux.ClusterID()
	switch {
	case own == "":
		return fmt.Sprintf("node %s is still starting", self)
	case pre.cluster != own:
		return fmt.Sprintf("node %s belongs to cluster %s, but the caller to %s", self, own, printable(pre.cluster))
	case pre.from == self:
		return fmt.Sprintf("the caller has the same server ID as this node, %s: it runs on a copy of the data directory", self)
	case p.isSuspended():
		return fmt.Sprintf("node %s does not take part in Raft: onced status says why", self)
	case p.raftListener() == nil:
		return fmt.Sprintf("Raft is not running on node %s yet", self)
	}
	return ""
}

// logRefused logs why a connection was closed, at most once a minute for each host and reason.
func (p *Port) logRefused(from net.Addr, err error) {
	if p.ctx.Err() != nil || errors.Is(err, io.EOF) {
		return // the port is closing, or the caller has disconnected
	}
	reason := refusalReason(err)
	host, _, splitErr := net.SplitHostPort(from.String())
	if splitErr != nil {
		host = from.String()
	}
	if p.logLimiter.allow(host + " " + reason) {
		p.cfg.Logger.Warn("refused a connection to the cluster port", "peer", from.String(), "reason", reason)
	}
}

// refusalReason returns the reason to log for err. It does not contain the caller's port, so that
// it is the same for every connection from a host.
func refusalReason(err error) string {
	var network *net.OpError
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		return fmt.Sprintf("%v: no preface within %v", errPreface, handshakeTimeout)
	case errors.Is(err, net.ErrClosed):
		return fmt.Sprintf("%v: no preface before %d newer connections arrived", errPreface, maxHandshakes)
	case errors.As(err, &network) && network.Addr != nil:
		return network.Err.Error()
	}
	return err.Error()
}

// printable replaces control characters in text from another node, so that it can be logged.
func printable(s string) string {
	if s == "" {
		return "(none)"
	}
	out := []rune(s)
	for i, r := range out {
		if r < 0x20 || r == 0x7F || r == 0xFFFD {
			out[i] = '?'
		}
	}
	return string(out)
}
