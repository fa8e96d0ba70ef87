package peer

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/internal/certificate"
)

// ReloadTLS is ReloadTLSAmong for a node that knows no members.
func (p *Port) ReloadTLS() error { return p.ReloadTLSAmong(nil) }

// ReloadTLSAmong reads the secrets or the certificates again. If they have changed, it first connects to the other members
// with them, and returns an error if the change would cut this node off. After an error, the old ones remain in use.
//
// It closes all connections that rely on a secret or an authority that was removed. It also renews those of Raft and idle
// ones, unless a member accepts no new connection.
func (p *Port) ReloadTLSAmong(members []raft.Server) error {
	t := p.cfg.TLS
	if t == nil {
		return nil
	}
	p.reloading.Lock()
	defer p.reloading.Unlock()
	old := t.creds.Load()
	next, err := t.load()
	if err != nil || next.equal(old) {
		return err
	}
	if err := p.checkHost(old, next); err != nil {
		return err
	}
	trials := p.try(next, members)
	if err := t.judge(trials, next.extends(old)); err != nil {
		return err
	}
	t.creds.Store(next)
	p.closeConns(func(c *conn) bool { return !t.trusts(c) })
	if !slices.ContainsFunc(trials, func(t trial) bool { return t.err != nil }) { // A connection outlasts an expired certificate.
		p.reconnect()
	}
	accepts, uses := t.Trust()
	p.cfg.Logger.Info("reloaded the credentials of the cluster port", "uses", uses, "accepts", strings.Join(accepts, ","))
	return nil
}

func (p *Port) reconnect() {
	p.client.CloseIdleConnections()
	p.anyClient.CloseIdleConnections()
	p.mu.Lock()
	t := p.raft
	p.mu.Unlock()
	if t != nil {
		t.closeConns()
	}
}

// trusts reports whether the other side of a connection is still accepted.
func (t *TLS) trusts(c *conn) bool {
	secured, ok := c.Conn.(*tls.Conn)
	return !ok || certificate.Vouch(t.creds.Load().accepted, secured)
}

func (c *credentials) equal(old *credentials) bool {
	// With secrets, each load creates other certificates.
	sameCertificate := c.authority == nil || slices.EqualFunc(c.cert.Certificate, old.cert.Certificate, bytes.Equal)
	return sameCertificate && slices.EqualFunc(c.accepted, old.accepted, (*x509.Certificate).Equal)
}

// extends reports whether c connects to every node that old connects to, whatever that node's files contain.
func (c *credentials) extends(old *credentials) bool {
	removed := slices.ContainsFunc(old.accepted, func(ca *x509.Certificate) bool { return !certificate.Includes(c.accepted, ca) })
	return !removed && (c.authority == nil || certificate.Includes([]*x509.Certificate{old.authority}, c.authority))
}

// checkHost refuses a certificate for another host. A trial would not notice it, because only callers verify the name.
func (p *Port) checkHost(old, next *credentials) error {
	host, _, _ := splitAddr(p.addr)
	if err := next.cert.Leaf.VerifyHostname(host); err != nil && old.cert.Leaf.VerifyHostname(host) == nil {
		return fmt.Errorf("the other nodes would refuse the new certificate: %w", err)
	}
	return nil
}

// trial is the result of connecting to a member with new credentials. This node itself always passes.
type trial struct {
	member raft.Server
	err    error
	before error // with the credentials in use, if err is not nil
}

func (p *Port) try(next *credentials, members []raft.Server) []trial {
	candidate := &TLS{sharedName: p.cfg.TLS.sharedName, serverName: p.cfg.TLS.serverName}
	candidate.creds.Store(next)
	trials := make([]trial, len(members))
	var running sync.WaitGroup
	for i, m := range members {
		t := &trials[i]
		if t.member = m; string(m.ID) == p.cfg.ServerID {
			continue
		}
		running.Go(func() {
			if t.err = p.tryMember(candidate, m); t.err == nil {
				return
			}
			if t.before = p.tryMember(p.cfg.TLS, m); t.before == nil {
				t.err = p.tryMember(candidate, m) // The member may have started in the meantime.
			}
		})
	}
	running.Wait()
	return trials
}

func (p *Port) tryMember(t *TLS, m raft.Server) error {
	addr, moved := (*p.moved.Load())[m.ID]
	if !moved {
		addr = string(m.Address)
	}
	ctx, cancel := context.WithTimeout(p.ctx, trialTimeout)
	defer cancel()
	c, err := p.dialWith(ctx, t, kindCalls, addr, NodeName(m.ID))
	if err == nil {
		c.Close()
	}
	return err
}

// judge returns why new credentials are refused, or nil. A member that is down does not count, so that a secret can be taken
// from a stolen machine, as long as a majority is known to be unaffected.
func (t *TLS) judge(trials []trial, harmless bool) error {
	var cut, silent []string
	var cause error
	voters := 0
	for _, r := range trials {
		if r.member.Suffrage == raft.Voter {
			voters++
		}
		switch {
		case r.err == nil:
		case r.before == nil:
			cut, cause = append(cut, NodeName(r.member.ID)), r.err
		case r.member.Suffrage == raft.Voter && !IsCertificateError(r.before): // Otherwise, the reload may be the repair.
			silent = append(silent, NodeName(r.member.ID))
		}
	}
	switch {
	case len(cut) > 0:
		return fmt.Errorf("the change would cut this node off from %s: first add the new %s next to the old one on all nodes, "+
			"and complete each step on all nodes before the next; see docs/rotation.md (%w)", strings.Join(cut, " and "), t.sharedName, cause)
	case !harmless && len(silent) > 0 && 2*len(silent) >= voters:
		return fmt.Errorf("the change could cost the majority, because this node cannot check it with %s: "+
			"reload again when a majority of the nodes responds", strings.Join(silent, " and "))
	}
	return nil
}

// IsCertificateError reports whether one side of a handshake has rejected the other's certificate.
func IsCertificateError(err error) bool {
	return errors.As(err, new(*tls.CertificateVerificationError)) || err != nil && strings.Contains(err.Error(), "remote error: tls:")
}
