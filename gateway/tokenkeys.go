package gateway

import (
	"fmt"

	"github.com/onced/onced/internal/admin"
)

// followKeys keeps the keys at the URL in jwt_keys up to date, for a configuration that is about to replace old. old can be
// nil. A lasting failure goes to report, or to the log if that is nil.
func (g *Gateway) followKeys(old, next *activeConfig, report func(admin.FindingKind, string)) {
	if report == nil {
		report = g.logFindings()
	}
	if old != nil && old.Account.RemoteKeys() != nil && !next.Account.InheritKeys(old.Account) {
		old.Account.RemoteKeys().Stop()
		report(admin.FindingJWTKeys, "")
	}
	keys := next.Account.RemoteKeys()
	if keys == nil {
		return
	}
	keys.Follow(g.closing, func(err error) {
		text := ""
		if err != nil {
			text = fmt.Sprintf("the gateway cannot get the keys in jwt_keys (%v): tokens with keys that it does not know get 503, "+
				"and keys that the provider has removed can still work; check the URL and the provider", err)
		}
		report(admin.FindingJWTKeys, text)
	})
}

// tryNewKeys fetches the keys of a reload that changes jwt_keys to a URL. A mistyped one must not replace keys that work.
func tryNewKeys(old, next *activeConfig) error {
	keys := next.Account.RemoteKeys()
	if keys == nil || old.source.JWTKeys == next.source.JWTKeys {
		return nil
	}
	if err := keys.Find(""); err != nil {
		return fmt.Errorf("gateway: jwt_keys: %w", err)
	}
	return nil
}

// logFindings returns a function that logs the beginning of a finding. It is not safe for concurrent use.
func (g *Gateway) logFindings() func(admin.FindingKind, string) {
	was := ""
	return func(_ admin.FindingKind, text string) {
		if was == "" && text != "" {
			g.Logger.Warn(text)
		}
		was = text
	}
}
