package server

import (
	"cmp"
	"context"

	"github.com/onced/onced"
	"github.com/onced/onced/httpapi"
	"github.com/onced/onced/internal/metrics"
	"github.com/onced/onced/internal/tokens"
	"github.com/onced/onced/redisapi"
)

// newRedisServer returns the server of the Redis port.
func (s *nodeServer) newRedisServer(m *metrics.Metrics) *redisapi.Server {
	c := redisapi.Config{
		Values:        s.node,
		Identify:      s.identifyRedis,
		Admit:         s.limits.Admit,
		AuthRequired:  s.credentials != nil,
		MaxKeys:       int64(s.settings.TenantMaxKeys),
		MaxValueBytes: int(s.settings.MaxResponseBytes),
		Memory:        &s.memory,
		Logger:        s.log,
		Metrics:       m,
	}
	if s.certificate != nil {
		c.TLS = s.certificate.Config()
		c.TLS.NextProtos = nil // The certificate's configuration lists the versions of HTTP.
	}
	for _, pattern := range s.settings.RedisInFlight {
		c.MoreInFlight = append(c.MoreInFlight, redisapi.InFlight(pattern))
	}
	return redisapi.NewServer(c)
}

// identifyRedis identifies a Redis client. The user names its tenant, like the Onced-Tenant header of the HTTP
// API, and the password is a token. The default user stands for the tenant of the token.
func (s *nodeServer) identifyRedis(ctx context.Context, user, password string) (redisapi.Caller, error) {
	user = cmp.Or(user, redisapi.DefaultUser) // The URL redis://:TOKEN@host has no user.
	if err := onced.CheckFullTenant(user); err != nil {
		return redisapi.Caller{}, err
	}
	if s.credentials == nil {
		return redisapi.Caller{Tenant: user}, cmp.Or(onced.CheckTenant(user), httpapi.NoAuth{Cluster: s.node}.CheckCluster())
	}
	if user == redisapi.DefaultUser {
		user = ""
	}
	caller, err := s.credentials.IdentifyContext(ctx, password, user)
	if err != nil {
		return redisapi.Caller{Name: caller.Name}, err
	}
	if err := caller.Roles.Check(tokens.MayUseKeys); err != nil {
		return redisapi.Caller{Name: caller.Name}, onced.Problemf(onced.CodeForbidden, "%s", err)
	}
	return redisapi.Caller{
		Name: caller.Name, Tenant: caller.Tenant, AuditReads: caller.Roles&tokens.ReadsAreAudited != 0, Volatile: tokens.InCluster(password),
	}, nil
}
