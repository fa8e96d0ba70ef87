package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/config"
	"github.com/onced/onced/cmd/onced/internal/importer"
)

type importCommand struct {
	Redis    importRedisCommand    `cmd:"" help:"Import the idempotency keys in Redis."`
	Postgres importPostgresCommand `cmd:"" help:"Import the idempotency keys in a table of PostgreSQL."`
	JSONL    importJSONLCommand    `cmd:"" name:"jsonl" help:"Import a file in the format of onced export."`
}

// conversionFlags describe how the entries of an application become records.
type conversionFlags struct {
	For               string `required:"" enum:"gateway,middleware,redis-port" placeholder:"TARGET" group:"Keys" help:"What will receive the retries: gateway, middleware, or redis-port."`
	Config            string `placeholder:"FILE" group:"Keys" help:"The gateway's configuration, which determines tenants and scopes."`
	GatewaySecretFile string `placeholder:"FILE" group:"Keys" help:"Copy of the gateway's secret, for tenant: authorization (the file that --config names)."`
	Account           string `placeholder:"NAME" group:"Keys" help:"Account of the entries that do not contain one."`
	Request           string `placeholder:"'METHOD PATH'" group:"Keys" help:"Request of the entries that do not contain one."`
	Scope             string `placeholder:"SCOPE" group:"Keys" help:"The middleware's scope, for the entries that do not contain one."`
	SkipUnprotected   bool   `group:"Keys" help:"Skip the entries whose request no route of the gateway protects. Their retries run again."`
	AllowEmpty        bool   `group:"Keys" help:"Succeed even if there is nothing to import."`

	InFlight            []string      `sep:"none" placeholder:"TEXT" group:"Responses" help:"Value or status of a running operation, in addition to the common ones. Can be repeated."`
	Status              int           `placeholder:"CODE" group:"Responses" help:"HTTP status of all responses, if the source has only their JSON bodies."`
	UnreadableAsUnknown bool          `group:"Responses" help:"Import a key as unknown if its response cannot be read."`
	Retention           time.Duration `placeholder:"DURATION" group:"Responses" help:"How long to keep responses that do not expire in the source, from now (the route's retention, or 24h)."`
}

// conversion checks the flags and returns what they describe.
func (c *conversionFlags) conversion() (target importer.Target, format importer.Format, err error) {
	method, path, _ := strings.Cut(c.Request, " ")
	target.Defaults = importer.Request{Account: c.Account, Method: method, Path: path, Scope: c.Scope}
	format = importer.Format{InFlight: c.InFlight, Status: c.Status, UnreadableAsUnknown: c.UnreadableAsUnknown}
	target.Retention, target.SkipUnprotected = c.Retention, c.SkipUnprotected
	switch {
	case c.Request != "" && !strings.HasPrefix(path, "/"):
		err = fmt.Errorf("--request: %q is invalid; expected a method and a path, such as 'POST /charge'", c.Request)
	case c.Status != 0 && (c.Status < 200 || c.Status > 599):
		err = fmt.Errorf("--status: %d is out of range; use 200 to 599", c.Status)
	case c.Retention != 0 && (c.Retention < onced.MinRetention || c.Retention > onced.MaxRetention):
		err = fmt.Errorf("--retention: %s is out of range; use %s to %s", c.Retention, onced.MinRetention, onced.MaxRetention)
	case c.Scope != "" && c.For != "middleware":
		err = errors.New("--scope requires --for middleware")
	case c.SkipUnprotected && c.For != "gateway":
		err = errors.New("--skip-unprotected requires --for gateway")
	case c.Account != "" && c.For == "redis-port":
		err = errors.New("--for redis-port uses --tenant instead of --account")
	case c.For == "gateway":
		target.Gateway, err = config.ReadRoutes(c.Config, c.GatewaySecretFile)
	}
	return target, format, err
}

// identity returns a text that changes with the flags and with the content of their files.
func (c *conversionFlags) identity(target importer.Target) string {
	routes, _ := os.ReadFile(c.Config) // conversion fails if it needs a file that cannot be read.
	var tenant string
	if target.Gateway != nil {
		tenant, _ = target.Gateway.Account.TenantOf("Bearer example") // changes with the secret
	}
	return fmt.Sprintf("%#v %q %q", *c, routes, tenant)
}

// emptyError returns the error for a source without entries, or nil if that is allowed.
func (c *conversionFlags) emptyError(reason string) error {
	if c.AllowEmpty {
		return nil
	}
	return errors.New(reason + "; if you expect no entries, set --allow-empty")
}

type importRedisCommand struct {
	URL     string `arg:"" optional:"" env:"ONCED_SOURCE_URL" help:"redis:// or rediss:// URL. If it has a password, set ONCED_SOURCE_URL instead."`
	Pattern string `default:"idem:{method}:{path}:{key}" placeholder:"PATTERN" group:"Keys" help:"Form of the Redis keys, with {key} and any of {account}, {method}, {path}, and {scope} (${default})."`
	Match   string `placeholder:"GLOB" group:"Keys" help:"Redis keys to read (idem:*, or all with the prefix of --pattern)."`
	conversionFlags
	importFlags
}

// Run imports the keys of a Redis database.
func (c *importRedisCommand) Run(a *app) error {
	target, format, err := c.conversion()
	if err != nil {
		return refusal{err}
	}
	pattern, err := importer.ParsePattern(c.Pattern)
	if err != nil {
		return refusal{fmt.Errorf("--pattern: %w", err)}
	}
	source := &importer.Redis{Match: cmp.Or(c.Match, pattern.Glob()), Pattern: pattern, Target: target, Format: format}
	if c.For == "redis-port" {
		if source.PortTenant = c.Tenant; onced.CheckTenant(c.Tenant) != nil {
			return refusal{errors.New("--tenant: set it to the tenant of the application's token, or to default if the nodes have no tokens")}
		}
	}
	if err := source.Open(a.ctx, c.URL); err != nil {
		return refusal{err}
	}
	if warning := source.Warning(); warning != "" {
		fmt.Fprintln(a.stderr, "warning:", warning)
	}
	return c.run(a, source, c.emptyError("no key matches "+source.Match+"; check the database in the URL, and --pattern or --match"),
		c.identity(target), c.Pattern, source.Match)
}

type importPostgresCommand struct {
	URL   string `arg:"" optional:"" env:"ONCED_SOURCE_URL" help:"postgres:// URL. If it has a password, set ONCED_SOURCE_URL instead."`
	Table string `xor:"rows" required:"" placeholder:"NAME" group:"Keys" help:"Table with the columns key, response, status, and created_at."`
	Query string `xor:"rows" required:"" placeholder:"SQL" group:"Keys" help:"Query that returns these columns, and optionally account, method, path, scope, and expires_at."`
	conversionFlags
	importFlags
}

// Run imports the rows of a table or a query.
func (c *importPostgresCommand) Run(a *app) error {
	if c.For == "redis-port" {
		return refusal{errors.New("--for: the rows of a table can be imported for the gateway or the middleware")}
	}
	target, format, err := c.conversion()
	if err != nil {
		return refusal{err}
	}
	source := &importer.Postgres{Query: cmp.Or(c.Query, importer.TableQuery(c.Table)), Target: target, Format: format}
	if err := source.Open(a.ctx, c.URL); err != nil {
		return refusal{err}
	}
	return c.run(a, source, c.emptyError("there are no rows; check the database in the URL, and --table or --query"),
		c.identity(target), source.Query)
}

type importJSONLCommand struct {
	File string `arg:"" help:"File with one record or value in each line. --tenant applies to lines without a tenant."`
	importFlags
}

// Run imports the lines of a file.
func (c *importJSONLCommand) Run(a *app) error {
	source, err := importer.OpenJSONL(c.File, c.Tenant)
	if err != nil {
		return refusal{err}
	}
	return c.run(a, source, nil) // An export can be empty.
}
