package onced

import (
	"slices"
	"time"
)

// Limits of a RouteTable.
const (
	MaxRoutes        = 10_000  // in a cluster; the cluster forgets those without live keys and gateways first
	MaxClaims        = 200     // in one call
	MaxRouteSetting  = 1 << 10 // bytes of a name or a value
	MaxRouteSettings = 16      // of a route
	maxDigest        = 16      // bytes
)

// ValidateClaims returns a problem if a claim is invalid.
func ValidateClaims(claims []RouteClaim) error {
	if len(claims) > MaxClaims {
		return Problemf(CodeInvalidRequest, "the call has %d routes; expected at most %d", len(claims), MaxClaims)
	}
	for _, c := range claims {
		if err := c.validate(); err != nil {
			return err
		}
	}
	return nil
}

func (c *RouteClaim) validate() error {
	switch {
	case c.Name == "" || c.Match == "":
		return Problemf(CodeInvalidRequest, `a route requires "name" and "match"`)
	case !slices.Contains([]ClaimPurpose{ClaimUse, ClaimStart, ClaimReload, ClaimWait, ClaimWithdraw}, c.Purpose):
		return Problemf(CodeInvalidRequest, "the purpose is %.40q; expected use, start, reload, wait, or withdraw", c.Purpose)
	case len(c.Settings) > MaxRouteSettings:
		return Problemf(CodeInvalidRequest, "a route has more than %d settings", MaxRouteSettings)
	}
	err := firstError(
		checkText("service", c.Service, MaxService),
		checkText("name", c.Name, MaxRouteSetting),
		checkText("match", c.Match, MaxRoute),
		checkMillis("retention_ms", c.RetentionMs, MaxRetention),
		checkMillis("lease_ms", c.LeaseMs, MaxLease),
		checkMillis("timeout_ms", c.TimeoutMs, MaxLease),
		checkMillis("probe_after_ms", c.ProbeAfterMs, MaxLease),
		ValidateDigests(c.Replaces),
	)
	for _, s := range c.Settings {
		err = firstError(err, checkText("a setting's name", s.Name, MaxRouteSetting), checkText("a setting's value", s.Value, MaxRouteSetting))
	}
	return err
}

// ValidateDigests returns a problem unless the texts can be digests of routes.
func ValidateDigests(digests []string) error {
	if len(digests) > MaxRoutes {
		return Problemf(CodeInvalidRequest, "the call has %d digests; expected at most %d", len(digests), MaxRoutes)
	}
	for _, d := range digests {
		if err := checkText("the digest of a route", d, maxDigest); err != nil {
			return err
		}
	}
	return nil
}

func checkMillis(name string, ms int64, max time.Duration) error {
	if ms < 0 || ms > max.Milliseconds() {
		return Problemf(CodeInvalidRequest, "%s is %d; expected 0 to %d", name, ms, max.Milliseconds())
	}
	return nil
}
