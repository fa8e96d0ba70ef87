package server

import (
	"cmp"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/tokens"
	"github.com/onced/onced/metrics"
	"github.com/onced/onced/redisapi"
)

// newRedisServer returns the server of the Redis port.
func (s *nodeServer) newRedisServer(m *metrics.Metrics) *redisapi.Server {
	c := redisapi.Config{
		Values:        s.node,
		Authenticate:  s.authenticateRedis,
		AuthRequired:  s.credentials != nil,
		MaxKeys:       int64(s.settings.TenantMaxKeys),
		MaxValueBytes: int(s.settings.MaxResponseBytes),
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

// authenticateRedis returns the tenant of a Redis client. The user names it, like the Onced-Tenant header of the HTTP
// API, and the password is a token. The default user stands for the tenant of the token.
func (s *nodeServer) authenticateRedis(user, password string) (tenant string, err error) {
	user = cmp.Or(user, redisapi.DefaultUser) // The URL redis://:TOKEN@host has no user.
	if err := onced.CheckTenant(user); err != nil {
		return "", err
	}
	if s.credentials == nil {
		return user, nil
	}
	if user == redisapi.DefaultUser {
		user = ""
	}
	caller, err := s.credentials.Identify(password, user)
	if err != nil {
		return "", err
	}
	if err := caller.Roles.Check(tokens.MayUseKeys); err != nil {
		return "", onced.Problemf(onced.CodeForbidden, "%s", err)
	}
	return caller.Tenant, nil
}
