package main

import (
	"crypto/x509"
	"net"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/config"
)

// describe returns what the status of the cluster shows about this node. The node can call it before start returns.
func (s *server) describe() onced.MemberInfo {
	version, _ := build()
	info := onced.MemberInfo{Version: version}
	if !s.serving.Load() {
		return info
	}
	info.Traffic = s.metrics.Traffic()
	if s.backups != nil {
		info.Backup = new(s.backups.Status())
	}
	if !config.IsLoopback(s.settings.HTTPAddr) || config.IsLoopback(s.settings.ClusterAdvertise) { // Otherwise, other machines cannot reach it.
		info.API = s.publicURL()
	}
	info.Certificates = s.certificates()
	return info
}

// certificates returns the certificates that the node uses.
func (s *server) certificates() (list []onced.Certificate) {
	if s.certificate != nil {
		list = append(list, describeCertificate("http_tls_cert", s.certificate.Leaf()))
	}
	if s.clusterTLS != nil {
		list = append(list, describeCertificate("cluster_tls_cert", s.clusterTLS.Leaf()))
	}
	return append(list, s.gatewayCertificates()...)
}

// gatewayCertificates returns the certificate of the gateway, if it has one.
func (l *listeners) gatewayCertificates() []onced.Certificate {
	if l.gateway != nil {
		if c := l.gateway.Certificate(); c != nil {
			return []onced.Certificate{describeCertificate("gateway.tls_cert", c)}
		}
	}
	return nil
}

func describeCertificate(setting string, c *x509.Certificate) onced.Certificate {
	return onced.Certificate{Name: setting, IssuedAt: onced.InstantOf(c.NotBefore), ExpiresAt: onced.InstantOf(c.NotAfter)}
}

// publicURL returns the base URL of the API. If the API listens on all addresses, the URL contains the
// host that the other nodes use.
func (s *server) publicURL() string {
	host, _, _ := net.SplitHostPort(s.settings.HTTPAddr)
	if host == "" || net.ParseIP(host).IsUnspecified() {
		host, _, _ = net.SplitHostPort(s.settings.ClusterAdvertise)
	}
	scheme := "http://"
	if s.certificate != nil {
		scheme = "https://"
	}
	_, port, _ := net.SplitHostPort(s.api.listener.Addr().String())
	return scheme + net.JoinHostPort(host, port)
}
