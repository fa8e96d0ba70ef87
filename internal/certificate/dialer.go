package certificate

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"
)

const dialTimeout = 5 * time.Second // including the handshake

// Dialer opens TLS connections with the authorities in a file that it can reload. It is safe for concurrent use.
type Dialer struct {
	file string

	mu          sync.Mutex
	authorities []*x509.Certificate       // guarded by mu
	conns       map[*dialedConn]*tls.Conn // the open connections; guarded by mu
}

// NewDialer reads the authorities in a PEM file.
func NewDialer(file string) (*Dialer, error) {
	authorities, err := Authorities(file)
	if err != nil {
		return nil, err
	}
	return &Dialer{file: file, authorities: authorities, conns: map[*dialedConn]*tls.Conn{}}, nil
}

// dialedConn is the TCP connection below TLS. It leaves its Dialer when it is closed.
type dialedConn struct {
	net.Conn
	dialer *Dialer
}

func (c *dialedConn) Close() error {
	c.dialer.mu.Lock()
	delete(c.dialer.conns, c)
	c.dialer.mu.Unlock()
	return c.Conn.Close()
}

// DialContext connects to a server. It fits http.Transport.DialTLSContext.
func (d *Dialer) DialContext(ctx context.Context, _, addr string) (net.Conn, error) {
	c, err := d.dial(ctx, addr, d.current())
	if err != nil {
		return nil, err
	}
	d.mu.Lock()
	d.conns[c.NetConn().(*dialedConn)] = c
	d.mu.Unlock()
	if !Vouch(d.current(), c) { // A reload has overtaken the handshake.
		c.Close()
		return nil, fmt.Errorf("dialing %s: its certificate authority is no longer in %s", addr, d.file)
	}
	return c, nil
}

func (d *Dialer) current() []*x509.Certificate {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.authorities
}

func (d *Dialer) dial(ctx context.Context, addr string, authorities []*x509.Certificate) (*tls.Conn, error) {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	raw, err := (&net.Dialer{Timeout: 2 * time.Second, KeepAlive: 15 * time.Second}).DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	c := tls.Client(&dialedConn{raw, d}, &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: Pool(authorities), ServerName: host})
	if err := c.HandshakeContext(ctx); err != nil {
		raw.Close()
		return nil, err
	}
	return c, nil
}

// Reload reads the file again, and closes the connections that rely on an authority that was removed. It returns an error
// and keeps the old authorities if one of the servers, given as host:port, still needs them.
func (d *Dialer) Reload(ctx context.Context, servers []string) error {
	next, err := Authorities(d.file)
	old := d.current()
	if err != nil || slices.EqualFunc(next, old, (*x509.Certificate).Equal) {
		return err
	}
	errs := make([]error, len(servers))
	var trials sync.WaitGroup
	for i, addr := range servers {
		trials.Go(func() {
			if err := d.try(ctx, addr, next); errors.As(err, new(*tls.CertificateVerificationError)) && d.try(ctx, addr, old) == nil {
				errs[i] = fmt.Errorf("%s lacks the authority of %s: keep the old one in the file until all nodes have new certificates (%w)", d.file, addr, err)
			}
		})
	}
	trials.Wait()
	if i := slices.IndexFunc(errs, func(err error) bool { return err != nil }); i >= 0 {
		return errs[i]
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.authorities = next
	for raw, c := range d.conns {
		if !Vouch(next, c) {
			delete(d.conns, raw)
			raw.Conn.Close()
		}
	}
	return nil
}

func (d *Dialer) try(ctx context.Context, addr string, authorities []*x509.Certificate) error {
	c, err := d.dial(ctx, addr, authorities)
	if err == nil {
		c.Close()
	}
	return err
}
