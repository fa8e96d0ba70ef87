package notes

import (
	"crypto/sha256"
	"encoding/base64"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/frozen"
)

// IssuerTenant is the tenant of the notes in which gateways list the issuers of their JWTs. The body of a note is its issuer.
const IssuerTenant = "onced:issuers"

// IssuerSubject returns how the keys of the notes about a service's issuers begin, if its accounts come from this claim.
func IssuerSubject(service, claim string) string { return Digest("issuers", service, claim) }

// Digest returns a part of the key of such a note.
func Digest(parts ...string) string {
	sum := sha256.Sum256([]byte(frozen.Sprintf("%q", parts)))
	return base64.RawURLEncoding.EncodeToString(sum[:16])
}

// TokenTenant returns the tenant for the value of a JWT's claim. The same value from another issuer is another account.
func TokenTenant(issuer, claim, value string) string {
	return onced.HashedTenant(value, frozen.Sprintf("onced gateway token v1 %q %q %q", issuer, claim, value))
}
