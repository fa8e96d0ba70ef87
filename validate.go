package onced

import (
	"cmp"
	"encoding/json"
	"strings"
	"time"
	"unicode/utf8"
)

// Defaults and limits of requests (spec §5).
const (
	DefaultLease     = 30 * time.Second
	MinLease         = 100 * time.Millisecond
	MaxLease         = 24 * time.Hour
	DefaultRetention = 24 * time.Hour
	MinRetention     = time.Second
	MaxRetention     = 400 * 24 * time.Hour
	MaxTombstone     = 400 * 24 * time.Hour
	MaxWait          = 60 * time.Second
	MaxFingerprint   = 256     // bytes
	MaxOwner         = 64      // bytes
	MaxOwnerSuffix   = 32      // bytes
	MaxCheckpoint    = 4 << 10 // bytes
	MaxReason        = 1 << 10 // bytes
	MaxRoute         = 256     // bytes
	MaxRouteDigest   = 16      // bytes
	MaxService       = 64      // bytes
	MaxRequestLine   = 1 << 10 // bytes
	MaxListLimit     = 1000
	DefaultListLimit = 100
)

// Validate returns a problem if an argument is invalid. Call WithDefaults first.
func (r ReserveRequest) Validate() error {
	return cmp.Or(
		CheckID(r.ID),
		CheckText("fingerprint", r.Fingerprint, MaxFingerprint),
		CheckText("owner", r.Owner, MaxOwner),
		CheckText("the suffix of the owner", r.OwnerSuffix, MaxOwnerSuffix),
		CheckText("route", r.Route, MaxRoute),
		CheckText("request", r.Request, MaxRequestLine),
		CheckText("service", r.Service, MaxService),
		CheckText("the digest of the route", LocalTenant(r.RouteDigest), MaxRouteDigest),
		CheckDuration("lease", r.Lease, MinLease, MaxLease),
		CheckDuration("retention", r.Retention, MinRetention, MaxRetention),
		CheckDuration("tombstone", r.Tombstone, 0, MaxTombstone),
		CheckDuration("wait", r.Wait, 0, MaxWait),
		CheckDuration("timeout", r.Timeout, 0, MaxLease),
		CheckDuration("probe_after", r.ProbeAfter, 0, MaxLease),
		CheckToken("takeover", r.Takeover, true),
		r.validateCall(),
		r.validateLookup(),
		r.validateStep(),
		r.validatePayment(),
		r.validateSubject(),
	)
}

// Validate returns a problem if an argument is invalid.
func (r CompleteRequest) Validate() error {
	if r.Unknown == (r.Response != nil) {
		return Problemf(CodeInvalidRequest, `a complete call requires either "response" or "outcome":"unknown", not both`)
	}
	if r.Stop && !r.Unknown {
		return Problemf(CodeInvalidRequest, `"stop" requires "outcome":"unknown"`)
	}
	if r.Reason != "" && !r.Unknown {
		return Problemf(CodeInvalidRequest, `"reason" requires "outcome":"unknown"`)
	}
	return cmp.Or(
		CheckID(r.ID),
		CheckToken("token", r.Token, false),
		r.Response.Validate(),
		CheckText("reason", r.Reason, MaxReason),
		checkOptional("retention", r.Retention, MinRetention, MaxRetention),
	)
}

// Validate returns a problem if an argument is invalid.
func (r ReleaseRequest) Validate() error {
	if (r.Token == 0) == (r.Owner == "") {
		return Problemf(CodeInvalidRequest, `a release call requires either "token" or "owner", not both`)
	}
	return cmp.Or(CheckID(r.ID), CheckToken("token", r.Token, true), CheckText("owner", r.Owner, MaxOwner))
}

// Validate returns a problem if an argument is invalid.
func (r RenewRequest) Validate() error {
	return cmp.Or(
		CheckCheckpoint(r.Checkpoint),
		CheckID(r.ID),
		CheckToken("token", r.Token, false),
		checkOptional("lease", r.Lease, MinLease, MaxLease),
	)
}

// Validate returns a problem if an argument is invalid.
func (r ResolveRequest) Validate() error {
	if r.Resume && (r.Response != nil || r.Force) {
		return Problemf(CodeInvalidRequest, `the outcome "resumed" cannot have a "response" or "force"`)
	}
	return cmp.Or(CheckID(r.ID), CheckToken("token", r.Token, true), checkWhy(r.Who, r.Reason), r.Response.Validate())
}

// Validate returns a problem if an argument is invalid.
func (r ForgetRequest) Validate() error { return cmp.Or(CheckID(r.ID), checkWhy(r.Who, r.Reason)) }

// checkWhy checks the texts of a Decision.
func checkWhy(who, reason string) error {
	return cmp.Or(CheckText("who", who, MaxReason), CheckText("reason", reason, MaxReason))
}

// Validate returns a CodeInvalidRequest problem if r cannot be stored. r can be nil.
func (r *Response) Validate() error {
	switch {
	case r == nil:
		return nil
	case r.Status < 100 || r.Status > 599:
		return Problemf(CodeInvalidRequest, "the response has status %d; expected 100 to 599", r.Status)
	case r.BodyOmitted && len(r.Body) > 0:
		return Problemf(CodeInvalidRequest, `the response has both a body and "body_omitted":true`)
	case r.Reference != "" && !r.BodyOmitted:
		return Problemf(CodeInvalidRequest, `the response has a "reference" without "body_omitted":true`)
	}
	return nil
}

// CheckCheckpoint returns a CodeInvalidRequest problem unless checkpoint is nil, or JSON of at most MaxCheckpoint bytes.
func CheckCheckpoint(checkpoint []byte) error {
	if len(checkpoint) > MaxCheckpoint {
		return Problemf(CodeInvalidRequest, "checkpoint is %d bytes long; the maximum is %d", len(checkpoint), MaxCheckpoint)
	}
	if checkpoint != nil && !json.Valid(checkpoint) {
		return Problemf(CodeInvalidRequest, "checkpoint is not valid JSON")
	}
	return nil
}

// CheckID returns a problem if the tenant, the scope, or the key is invalid.
func CheckID(id ID) error {
	_, err := KeyFromPath(string(id.Key))
	return cmp.Or(CheckFullTenant(id.Tenant), CheckScope(id.Scope), err)
}

// CheckText returns a CodeInvalidRequest problem, with the name of the field, unless value is UTF-8 of at most max bytes.
func CheckText(name, value string, max int) error {
	if len(value) > max {
		return Problemf(CodeInvalidRequest, "%s is %d bytes long; the maximum is %d", name, len(value), max)
	}
	if !utf8.ValidString(value) {
		return Problemf(CodeInvalidRequest, "%s is not valid UTF-8", name)
	}
	return nil
}

// CheckDuration returns a CodeInvalidRequest problem, with the name of the field, unless d is from min to max.
func CheckDuration(name string, d, min, max time.Duration) error {
	if d < min || d > max {
		return Problemf(CodeInvalidRequest, "%s is %s; expected %s to %s", name, d, min, max)
	}
	return nil
}

func checkOptional(name string, d, min, max time.Duration) error {
	if d == 0 {
		return nil
	}
	return CheckDuration(name, d, min, max)
}

// CheckToken returns a CodeInvalidRequest problem, with the name of the field, if t is too large, or missing and not optional.
func CheckToken(name string, t Token, optional bool) error {
	if t == 0 && !optional {
		return Problemf(CodeInvalidRequest, "%s is missing", name)
	}
	if t > MaxToken {
		return Problemf(CodeInvalidRequest, "%s is %d; the maximum is 2^53-1", name, t)
	}
	return nil
}

// checkName returns a problem unless name consists of 1 to max bytes of printable ASCII.
func checkName(what, name string, max int) error {
	if name == "" || len(name) > max || unprintable(name) >= 0 {
		return Problemf(CodeInvalidRequest, "%s is %.80q; expected 1 to %d bytes of printable ASCII", what, name, max)
	}
	return nil
}

// checkLine returns a problem unless text consists of 1 to max bytes of UTF-8 without control characters.
func checkLine(what, text string, max int) error {
	switch {
	case text == "":
		return Problemf(CodeInvalidRequest, "%s is empty", what)
	case utf8.ValidString(text) && strings.ContainsFunc(text, func(c rune) bool { return c < 0x20 || c == 0x7F }):
		return Problemf(CodeInvalidRequest, "%s contains a control character", what)
	}
	return CheckText(what, text, max)
}
