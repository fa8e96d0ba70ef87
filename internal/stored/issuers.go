package stored

import (
	"crypto/sha256"
	"encoding/base64"

	"github.com/onced/onced"
)

// IssuerTenant is the tenant of the notes in which gateways list the issuers of their JWTs. The body of a note is its issuer.
const IssuerTenant = "onced:issuers"

// IssuerSubject returns how the keys of the notes about a service's issuers begin, if its accounts come from this claim.
func IssuerSubject(service, claim string) string { return NoteDigest("issuers", service, claim) }

// NoteDigest returns a part of the key of such a note.
func NoteDigest(parts ...string) string {
	sum := sha256.Sum256([]byte(Sprintf("%q", parts)))
	return base64.RawURLEncoding.EncodeToString(sum[:16])
}

// TokenTenant returns the tenant for the value of a JWT's claim. The same value from another issuer is another account.
func TokenTenant(issuer, claim, value string) string {
	return onced.HashedTenant(value, Sprintf("onced gateway token v1 %q %q %q", issuer, claim, value))
}
