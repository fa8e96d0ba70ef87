package redisapi

import (
	"log/slog"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/logs"
	"github.com/onced/onced/internal/redistable"
)

// Caller identifies a client.
type Caller struct {
	Name       string // of its credentials, for the audit log
	Tenant     string
	AuditReads bool // the audit log records the values that it receives
	// Volatile means that its credentials can end without a call of Server.CredentialsChanged. They are then checked before
	// each command.
	Volatile bool
}

// login contains what a client has authenticated with.
type login struct {
	Caller
	user, password string
	version        int64 // of Server.credentials
}

// identify checks credentials. temporary reports whether an error leaves open that they are valid.
func (c *conn) identify(verb, user, password string) (l login, temporary bool, err error) {
	l = login{user: user, password: password, version: c.server.credentials.Load()}
	if l.Caller, err = c.server.Identify(c.server.ctx, user, password); err == nil {
		return l, false, nil
	}
	p := *onced.AsProblem(err)
	word, detail := "WRONGPASS", p.Detail
	switch _, isProblem := err.(*onced.Problem); {
	case isProblem && p.Code == onced.CodeUnavailable:
		word, temporary = "TRYAGAIN", true
	case p.Code == onced.CodeInvalidRequest: // Its detail repeats the user name, which can be a password.
		p.Code, p.Detail = onced.CodeUnauthenticated, "the user name is not a tenant"
	case p.Code != onced.CodeForbidden:
		p.Code = onced.CodeUnauthenticated
	}
	if !temporary || l.Name != "" { // It is known, but suspended.
		c.server.audit.Refusal(c.server.ctx, c.actor(l.Name), verb, &p)
	}
	return l, temporary, replyErrorf("%s %s", word, detail)
}

func (c *conn) actor(name string) logs.Actor {
	return logs.Actor{Who: name, Remote: c.RemoteAddr().String(), Via: logs.ViaRedis}
}

func (c *conn) authenticate(user, password string) error {
	c.run() // for the previous tenant
	l, temporary, err := c.identify("auth", user, password)
	switch {
	case err == nil:
		c.use(l)
	case temporary:
		// The commands that follow must not get NOAUTH. And if its handshake has an error but the connection stays open, ioredis
		// fails its waiting commands instead of sending them again.
		c.fail(err)
		c.end(err)
	}
	return err
}

// use makes later commands run with a login. Without a tenant, it allows none of them.
func (c *conn) use(l login) {
	if l.Tenant != c.tenant {
		c.run()
	}
	if c.login == nil {
		c.login = new(login)
	}
	*c.login, c.tenant, c.parser.anonymous = l, l.Tenant, l.Tenant == ""
}

// checkLogin returns an error if the client has not authenticated, or if its credentials are no longer valid.
func (c *conn) checkLogin() error {
	if old := c.login; old != nil && (old.Volatile || old.version != c.server.credentials.Load()) {
		l, temporary, err := c.identify(c.current.name, old.user, old.password)
		if err != nil {
			l.Caller = Caller{Volatile: true}
		}
		if !temporary {
			c.use(l)
		}
		if err != nil {
			return err
		}
	}
	if c.tenant == "" {
		return replyError("NOAUTH Authentication required.")
	}
	return nil
}

// auditReads logs the values that the batch has returned.
func (c *conn) auditReads(results []redistable.ValueResult, values []*redistable.Value) {
	if c.login == nil || !c.login.AuditReads {
		return
	}
	i := 0
	for _, command := range c.commands {
		for end := i + command.count; i < end; i++ {
			var key string
			switch {
			case i < len(values) && values[i] != nil && !c.noData:
				key = c.keys[i]
			case i < len(results) && results[i].Existed && c.writes[i].ReturnOld:
				key = c.writes[i].Key
			default:
				continue
			}
			id := onced.ID{Tenant: c.tenant, Scope: c.database, Key: onced.Key(logs.Shorten(key))}
			c.server.audit.Read(c.server.ctx, c.actor(c.login.Name), command.command.name, id, slog.Int64("connection", c.id))
		}
	}
}
