package admin

import (
	"context"
	"crypto/sha256"
	"slices"

	"github.com/onced/onced"
)

// APITokens contains the tokens of the API that the cluster stores (docs/security.md#api-tokens). It knows only their digests, and does
// not check what a caller may do. Every error is a *[onced.Problem], and every call is safe to repeat.
type APITokens interface {
	// FindAPIToken returns the token with this digest, or nil. A revoked token can still appear active for up to a second.
	// Every other result is linearizable. If the node cannot be sure, the error is CodeUnavailable.
	FindAPIToken(ctx context.Context, digest TokenDigest) (*APIToken, error)
	// ListAPITokens returns all tokens, oldest first. The read is linearizable.
	ListAPITokens(ctx context.Context) (APITokenList, error)
	// ChangeAPITokens makes a change, and returns the tokens afterward. They show whether a new token was refused, because
	// a live token has its name or because there are too many.
	ChangeAPITokens(ctx context.Context, change APITokenChange) (APITokenList, error)
	// PrivateServices returns those in this node's table, without waiting. It is current after either of the last two calls.
	PrivateServices() []string
}

// ServiceLevel is the feature level from which a cluster can have private services (spec §3.22).
const ServiceLevel = 14

// Services are the services of a cluster. They are zero if there is only one.
type Services struct {
	Default []string `json:"default,omitempty"` // the tenants of the default service's gateways and libraries in the tokens file
	Private []string `json:"private,omitempty"`
}

// DefaultName returns how operators know the default service. If programs with several names share it, none stands for all.
func (s Services) DefaultName() string {
	if len(s.Default) == 1 {
		return s.Default[0]
	}
	return onced.DefaultService
}

// Find returns the private service or the onced.DefaultService that has a name, or "".
func (s Services) Find(name string) string {
	switch {
	case slices.Contains(s.Private, name):
		return name
	case name == s.DefaultName() || name == onced.DefaultService:
		return onced.DefaultService
	}
	return ""
}

// MaxAPITokens limits the tokens in a cluster. At the limit, a new token replaces the oldest one that is not live.
const MaxAPITokens = 10_000

// TokenDigest is the SHA-256 digest of an API token.
type TokenDigest [sha256.Size]byte

// APIToken describes a token of the API that the cluster stores.
type APIToken struct {
	Digest    TokenDigest   `json:"-"`
	Name      string        `json:"name"`
	Tenant    string        `json:"tenant"` // of calls that name none; "*" if its role support covers all tenants
	Roles     []string      `json:"roles"`
	State     APITokenState `json:"state"`
	CreatedAt onced.Instant `json:"created_at"`
	CreatedBy string        `json:"created_by"`
	ExpiresAt onced.Instant `json:"expires_at,omitzero"` // 0 = never
	RevokedAt onced.Instant `json:"revoked_at,omitzero"`
	RevokedBy string        `json:"revoked_by,omitzero"`
}

// APITokenState says whether a token works.
type APITokenState string

// The states of tokens.
const (
	APITokenActive    APITokenState = "active"
	APITokenSuspended APITokenState = "suspended" // by a restore or a recovery, which may have lost its revocation
	APITokenExpired   APITokenState = "expired"
	APITokenRevoked   APITokenState = "revoked"
)

// Live reports whether the token works, or will work once it is confirmed.
func (t APIToken) Live() bool { return t.State == APITokenActive || t.State == APITokenSuspended }

// At returns the token with its state at a time.
func (t APIToken) At(now onced.Instant) APIToken {
	if t.Live() && t.ExpiresAt != 0 && t.ExpiresAt <= now {
		t.State = APITokenExpired
	}
	return t
}

// APITokenList contains the tokens of a cluster. It is the response of GET /v1/tokens.
type APITokenList struct {
	Now    onced.Instant `json:"now"` // the cluster's time
	Tokens []APIToken    `json:"tokens"`
}

// APITokenChange contains the arguments of APITokens.ChangeAPITokens.
type APITokenChange struct {
	Who     string
	Create  *APIToken     // with its Digest, Name, Tenant, Roles, and ExpiresAt; nil = none
	Revoke  []TokenDigest // live tokens that end for good
	Confirm []TokenDigest // suspended tokens that become active
	// AddService is a private service to create. It excludes the other changes.
	AddService string
}
