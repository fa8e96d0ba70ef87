package config

import (
	"cmp"
	"crypto/sha256"
	"encoding/json/v2"
	"fmt"
	"strings"

	"github.com/onced/onced/gateway"
	"github.com/onced/onced/internal/tokens"
)

// Shared returns the settings that should be equal on all members, for admin.NodeDiagnosis. The gateway's configuration
// and the tokens are those in use, which can be nil. Paths are left out, because they can differ between machines.
//
// Nodes of different releases are compared, so the form of a value must never change.
func (s *Serve) Shared(g *gateway.Config, table *tokens.Table) map[string]string {
	shared := map[string]string{
		"election_timeout":    s.ElectionTimeout.String(),
		"request_timeout":     s.RequestTimeout.String(),
		"max_request_bytes":   s.MaxRequestBytes.String(),
		"max_response_bytes":  s.MaxResponseBytes.String(),
		"tenant_rate":         fmt.Sprint(s.TenantRate),
		"tenant_burst":        fmt.Sprint(s.TenantBurst),
		"tenant_max_keys":     fmt.Sprint(s.TenantMaxKeys),
		"cluster_secret_file": secretDigest(s.Secret.Value),
		"encryption_key_file": cmp.Or(strings.Join(s.EncryptionKeys.IDs(), " and "), notSet),
		"tokens_file":         notSet,
		"backup destination":  notSet,
	}
	s.shareNotify(shared)
	if table != nil {
		shared["tokens_file"] = digest(table.Grants())
	}
	if s.RedisAddr != "" {
		shared["redis_in_flight"] = notSet
		if s.RedisInFlight != nil {
			shared["redis_in_flight"] = s.RedisInFlight.String()
		}
	}
	if s.BackupDir != "" || s.BackupS3 != nil {
		shared["backup_interval"], shared["backup_keep"] = s.BackupInterval.String(), fmt.Sprint(s.BackupKeep)
		shared["backup destination"] = "a directory"
		if b := s.BackupS3; b != nil {
			shared["backup destination"] = "s3://" + b.Bucket + "/" + b.Prefix
		}
	}
	if g != nil {
		shared["gateway_secret_file"] = secretDigest(s.GatewaySecret.Value)
		shared["gateway.tenant"] = g.Tenant
		shared["gateway.routes"] = digest(g.Routes)
		if g.Service != "" { // onced doctor asks for a missing name anyway.
			shared["gateway.service"] = g.Service
		}
	}
	return shared
}

const notSet = "not set"

// secretDigest returns a digest of a secret. It helps to guess only a weak one, which a gateway warns of when it starts.
func secretDigest(secret []byte) string {
	if secret == nil {
		return notSet
	}
	return digest(secret)
}

// digest returns 32 bits of a hash, which is enough to notice a mistake. Empty fields are left out, so that a release can
// add options.
func digest(v any) string {
	hash := sha256.New()
	hash.Write([]byte("onced doctor\x00"))
	if err := json.MarshalWrite(hash, v, json.Deterministic(true), json.OmitZeroStructFields(true)); err != nil {
		return "unknown"
	}
	return fmt.Sprintf("digest %x", hash.Sum(nil)[:4])
}
