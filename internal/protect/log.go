package protect

import (
	"log/slog"
	"net/url"

	"github.com/onced/onced"
)

// This file identifies a record in the log of the gateway. It uses the digest of the key, because keys can be
// confidential. It omits the scope, which can contain a path with a secret.

// WithRecord returns a logger that identifies the attempt of rec for an ID.
func WithRecord(log *slog.Logger, id onced.ID, rec onced.Record) *slog.Logger {
	return log.With("tenant", id.Tenant, "key_digest", id.Digest(), "token", uint64(rec.Token), "attempt", rec.Attempt)
}

// ConsoleLink returns an attribute with the address of a key in the web console, or none if console is "".
func ConsoleLink(console string, id onced.ID) slog.Attr {
	if console == "" {
		return slog.Attr{}
	}
	query := url.Values{"tenant": {id.Tenant}, "digest": {id.Digest()}}
	return slog.String("console", console+"#key?"+query.Encode())
}
