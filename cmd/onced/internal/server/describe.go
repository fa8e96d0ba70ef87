package server

import (
	"crypto/x509"
	"net"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/config"
	"github.com/onced/onced/gateway"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/certificate"
	"github.com/onced/onced/internal/tokens"
)

// describe returns what the status of the cluster shows about this node. The node can call it before start returns.
func (s *nodeServer) describe() admin.MemberInfo {
	info := admin.MemberInfo{Version: s.process.Version, Notifies: s.settings.Receiver != nil}
	info.Trust = s.trust()
	if !s.serving.Load() {
		return info
	}
	info.Traffic = s.metrics.Traffic()
	info.Reported = new(s.recentCounts())
	if s.redis != nil {
		info.Redis = new(s.redis.Report())
	}
	if s.backups != nil {
		info.Backup = new(s.backups.Status())
	}
	if !config.IsLoopback(s.settings.HTTPAddr) || config.IsLoopback(s.settings.ClusterAdvertise) { // Otherwise, other machines cannot reach it.
		info.API = s.publicURL()
	}
	info.Encryption = s.describeBackupKeys()
	info.Certificates = s.certificates()
	return info
}

// certificates returns the certificates that the node uses.
func (s *nodeServer) certificates() (list []admin.Certificate) {
	if s.certificate != nil {
		list = append(list, describeCertificate("http_tls_cert", s.certificate.Leaf()))
	}
	if s.clusterTLS != nil && s.clusterTLS.Authority() != nil {
		list = append(list, describeCertificate("cluster_tls_cert", s.clusterTLS.Leaf()))
		list = append(list, describeCertificate("cluster_tls_ca", s.clusterTLS.Authority()))
	}
	return append(list, s.gatewayCertificates()...)
}

// gatewayCertificates returns the certificate of the gateway, if it has one.
func (l *listeners) gatewayCertificates() []admin.Certificate {
	if l.gateway != nil {
		if c := l.gateway.Certificate(); c != nil {
			return []admin.Certificate{describeCertificate("gateway.tls_cert", c)}
		}
	}
	return nil
}

func describeCertificate(setting string, c *x509.Certificate) admin.Certificate {
	return admin.Certificate{
		Name: setting, IssuedAt: onced.InstantOf(c.NotBefore), ExpiresAt: onced.InstantOf(c.NotAfter),
		Fingerprint: certificate.Fingerprint(c), Issuer: c.Issuer.String(),
	}
}

// inspect returns the settings and resources for onced doctor. The node can call it before start returns.
func (s *nodeServer) inspect() (map[string]string, admin.Resources) {
	if !s.serving.Load() {
		return nil, readResources()
	}
	var routes *gateway.Config
	if s.gateway != nil {
		routes = s.gateway.Config()
	}
	var table *tokens.Table
	if s.credentials != nil {
		table = s.credentials.Table()
	}
	settings := s.settings
	settings.Secret = s.clusterSecret()
	if reloaded := s.encryptionKeys.Load(); reloaded != nil {
		settings.EncryptionKeys = *reloaded
	}
	return settings.Shared(routes, table), readResources()
}

// publicURL returns the base URL of the API. If the API listens on all addresses, the URL contains the
// host that the other nodes use.
func (s *nodeServer) publicURL() string {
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
