package server

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/url"

	"github.com/onced/onced/cmd/onced/internal/secretfile"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/disk"
	"github.com/onced/onced/internal/remote"
	"github.com/onced/onced/internal/usertext"
)

// checkSecrets refuses a new content of cluster_secret_file with which the gateway would not find its records after a restart.
func (s *nodeServer) checkSecrets(next secretfile.File) error {
	own := s.settings.GatewaySecretFile
	if s.gateway != nil && (own == "" || own == s.settings.ClusterSecretFile) && !s.gateway.KeepsSecret(next.Gateway.Value, next.Gateway.Verbatim) {
		return errors.New("cluster_secret_file no longer has the secret that the gateway uses, so retries would not find their records: " +
			"put the old file back, and rotate it with onced secret --add-new; see docs/rotation.md")
	}
	s.nextSecret = next.Cluster[0]
	return nil
}

// reloadClusterTLS reloads the secrets or the certificates of the cluster port.
func (s *nodeServer) reloadClusterTLS() (ok bool) {
	if err := s.node.ReloadTLS(); err != nil {
		if s.settings.ClusterTLSCert == "" {
			s.log.Error("reload failed: keeping the old cluster secret", "error", disk.Explain(err))
		} else {
			s.log.Error("reload failed: keeping the old cluster certificates", "error", disk.Explain(err))
		}
		return false
	}
	if s.nextSecret.Value != nil {
		s.reloadedSecret.Store(new(s.nextSecret))
	}
	return true
}

// oldClusterTLS returns what remains after reloadClusterTLS has failed, for describeReload.
func (s *nodeServer) oldClusterTLS() string {
	if s.settings.ClusterTLSCert == "" {
		return "its cluster secret, so it keeps the old one"
	}
	return "its cluster certificates, so it keeps the old ones"
}

// clusterSecret returns the newest secret that the cluster port uses.
func (s *nodeServer) clusterSecret() usertext.Secret {
	if secret := s.reloadedSecret.Load(); secret != nil {
		return *secret
	}
	return s.settings.Secret
}

// trust returns what the cluster port accepts, or nil if it uses cleartext.
func (s *nodeServer) trust() *admin.Trust {
	if s.clusterTLS == nil {
		return nil
	}
	t := &admin.Trust{Setting: admin.TrustSecret}
	if s.clusterTLS.Authority() != nil {
		t.Setting = admin.TrustAuthority
	}
	t.Accepts, t.Uses = s.clusterTLS.Trust()
	return t
}

// newTransport returns a transport to the nodes that follows the reloads of ca.
func (g *standaloneGateway) newTransport() *http.Transport {
	t := remote.NewTransport(nil)
	if g.dialer != nil {
		t.DialTLSContext = g.dialer.DialContext
	}
	return t
}

// reloadAuthorities reloads ca. Like reloadToken, it does not depend on the other settings.
func (g *standaloneGateway) reloadAuthorities() (ok bool) {
	if g.dialer == nil {
		return true
	}
	var servers []string
	for _, node := range g.settings.NodeList {
		if u, err := url.Parse(node); err == nil && u.Scheme == "https" {
			port := u.Port()
			if port == "" {
				port = "443"
			}
			servers = append(servers, net.JoinHostPort(u.Hostname(), port))
		}
	}
	if err := g.dialer.Reload(context.Background(), servers); err != nil {
		g.log.Error("reload failed: keeping the old certificate authorities", "error", disk.Explain(err))
		return false
	}
	g.log.Info("reloaded the certificate authorities")
	return true
}
