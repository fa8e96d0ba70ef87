package onced

import (
	"encoding/json"
	"time"
	"unicode/utf8"
)

// WithDefaults returns r with the default lease, retention, and names of guards if they are zero.
func (r ReserveRequest) WithDefaults() ReserveRequest {
	r.Subject = r.Subject.named(r.Route)
	if r.Lease == 0 {
		r.Lease = DefaultLease
	}
	if r.Retention == 0 {
		r.Retention = DefaultRetention
	}
	return r
}

// Validate returns a problem if an argument is invalid. Call WithDefaults first.
func (r ReserveRequest) Validate() error {
	return firstError(
		checkID(r.ID),
		checkText("fingerprint", r.Fingerprint, MaxFingerprint),
		checkText("owner", r.Owner, MaxOwner),
		checkText("the suffix of the owner", r.OwnerSuffix, MaxOwnerSuffix),
		checkText("route", r.Route, MaxRoute),
		checkText("request", r.Request, MaxRequestLine),
		checkText("service", r.Service, MaxService),
		checkText("the digest of the route", r.RouteDigest, maxDigest),
		checkDuration("lease", r.Lease, MinLease, MaxLease),
		checkDuration("retention", r.Retention, MinRetention, MaxRetention),
		checkDuration("tombstone", r.Tombstone, 0, MaxTombstone),
		checkDuration("wait", r.Wait, 0, MaxWait),
		checkDuration("timeout", r.Timeout, 0, MaxLease),
		checkDuration("probe_after", r.ProbeAfter, 0, MaxLease),
		checkToken("takeover", r.Takeover, true),
		r.validateLookup(),
		r.validateStep(),
		r.validateSubject(),
	)
}

// Validate returns a problem if an argument is invalid.
func (r CompleteRequest) Validate() error {
	if r.Unknown == (r.Response != nil) {
		return Problemf(CodeInvalidRequest, `a complete call requires either "response" or "outcome":"unknown", not both`)
	}
	if r.Reason != "" && !r.Unknown {
		return Problemf(CodeInvalidRequest, `"reason" requires "outcome":"unknown"`)
	}
	return firstError(
		checkID(r.ID),
		checkToken("token", r.Token, false),
		r.Response.validate(),
		checkText("reason", r.Reason, MaxReason),
		checkOptional("retention", r.Retention, MinRetention, MaxRetention),
	)
}

// Validate returns a problem if an argument is invalid.
func (r ReleaseRequest) Validate() error {
	if (r.Token == 0) == (r.Owner == "") {
		return Problemf(CodeInvalidRequest, `a release call requires either "token" or "owner", not both`)
	}
	return firstError(checkID(r.ID), checkToken("token", r.Token, true), checkText("owner", r.Owner, MaxOwner))
}

// Validate returns a problem if an argument is invalid.
func (r RenewRequest) Validate() error {
	return firstError(
		checkCheckpoint(r.Checkpoint),
		checkID(r.ID),
		checkToken("token", r.Token, false),
		checkOptional("lease", r.Lease, MinLease, MaxLease),
	)
}

// Validate returns a problem if an argument is invalid.
func (r ResolveRequest) Validate() error {
	return firstError(checkID(r.ID), checkToken("token", r.Token, true), checkWhy(r.Who, r.Reason), r.Response.validate())
}

// Validate returns a problem if an argument is invalid.
func (r ForgetRequest) Validate() error { return firstError(checkID(r.ID), checkWhy(r.Who, r.Reason)) }

// checkWhy checks the texts of a Decision.
func checkWhy(who, reason string) error {
	return firstError(checkText("who", who, MaxReason), checkText("reason", reason, MaxReason))
}

func (r *Response) validate() error {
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

func checkCheckpoint(checkpoint []byte) error {
	if len(checkpoint) > MaxCheckpoint {
		return Problemf(CodeInvalidRequest, "checkpoint is %d bytes long; the maximum is %d", len(checkpoint), MaxCheckpoint)
	}
	if checkpoint != nil && !json.Valid(checkpoint) {
		return Problemf(CodeInvalidRequest, "checkpoint is not valid JSON")
	}
	return nil
}

func checkID(id ID) error {
	_, err := KeyFromPath(string(id.Key))
	return firstError(CheckTenant(id.Tenant), CheckScope(id.Scope), err)
}

func checkText(name, value string, max int) error {
	if len(value) > max {
		return Problemf(CodeInvalidRequest, "%s is %d bytes long; the maximum is %d", name, len(value), max)
	}
	if !utf8.ValidString(value) {
		return Problemf(CodeInvalidRequest, "%s is not valid UTF-8", name)
	}
	return nil
}

func checkDuration(name string, d, min, max time.Duration) error {
	if d < min || d > max {
		return Problemf(CodeInvalidRequest, "%s is %s; expected %s to %s", name, d, min, max)
	}
	return nil
}

func checkOptional(name string, d, min, max time.Duration) error {
	if d == 0 {
		return nil
	}
	return checkDuration(name, d, min, max)
}

func checkToken(name string, t Token, optional bool) error {
	if t == 0 && !optional {
		return Problemf(CodeInvalidRequest, "%s is missing", name)
	}
	if t > MaxToken {
		return Problemf(CodeInvalidRequest, "%s is %d; the maximum is 2^53-1", name, t)
	}
	return nil
}

func firstError(errs ...error) error {
	for _, err := range errs {
		if err != nil {
			return err
		}
	}
	return nil
}
