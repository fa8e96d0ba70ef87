package peer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/onced/onced/internal/disk"
)

// CheckDial opens a new connection to the node at addr, and closes it. Calls can succeed even if this fails, because
// their connections outlast a new firewall rule or an expired certificate.
func (p *Port) CheckDial(ctx context.Context, addr string) error {
	c, err := p.dial(ctx, kindCalls, addr, p.expectedAt(addr))
	if err == nil {
		c.Close()
	}
	return err
}

// dial opens a connection to the node at addr. It returns after the other node has accepted the
// connection. The server ID or name to is the expected node, or "" for any.
func (p *Port) dial(ctx context.Context, kind byte, addr, to string) (*conn, error) {
	c, err := p.dialWith(ctx, p.cfg.TLS, kind, addr, to)
	if err == nil && !p.track(c) {
		c.Close()
		return nil, fmt.Errorf("dialing %s: %w", addr, net.ErrClosed)
	}
	return c, err
}

// dialWith is like dial, but uses the given credentials and does not register the connection.
func (p *Port) dialWith(ctx context.Context, t *TLS, kind byte, addr, to string) (*conn, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(p.ctx, cancel)()
	raw, err := p.cfg.sockets.DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("dialing %s: %w", addr, disk.Explain(err))
	}
	c, err := p.introduce(ctx, t, raw, kind, addr, to)
	if err != nil {
		raw.Close()
		if cause := context.Cause(ctx); cause != nil {
			err = cause
		}
		return nil, fmt.Errorf("dialing %s: %w", addr, err)
	}
	return c, nil
}

// introduce performs the client's side of the handshake.
func (p *Port) introduce(ctx context.Context, t *TLS, raw net.Conn, kind byte, addr, to string) (*conn, error) {
	defer context.AfterFunc(ctx, func() { raw.Close() })()
	if err := raw.SetDeadline(time.Now().Add(handshakeTimeout)); err != nil {
		return nil, err
	}
	secured, err := t.dial(ctx, raw, addr)
	if err != nil {
		return nil, err
	}
	hello, err := preface{kind: kind, cluster: p.mux.ClusterID(), from: p.cfg.ServerID, to: to}.encode()
	if err != nil {
		return nil, err
	}
	if _, err := secured.Write(hello); err != nil {
		return nil, err
	}
	refusal, err := readAcceptance(secured)
	if err != nil {
		return nil, t.explain(explainEOF(err), addr)
	}
	if refusal != "" {
		return nil, &RefusedError{Addr: addr, Reason: printable(refusal)}
	}
	if err := raw.SetDeadline(time.Time{}); err != nil {
		return nil, err
	}
	c := &conn{Conn: secured, port: p, raft: kind == kindRaft}
	if kind == kindCalls {
		c.writeTimeout = writeTimeout
	}
	return c, nil
}

// explainEOF replaces an EOF during the handshake with its usual causes.
func explainEOF(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return errors.New("the connection was closed during the handshake: it is not a onced node, or it has other TLS settings")
	}
	return err
}
