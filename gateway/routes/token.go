package routes

import (
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/issuers"
	"github.com/onced/onced/internal/stored"
)

// tokenLeeway is how far the clocks of the gateway and the issuer can differ.
const tokenLeeway = 30 * time.Second

// publicKeyAlgorithms contains all algorithms with public keys. Each key verifies only those that fit its type.
var publicKeyAlgorithms = []jose.SignatureAlgorithm{
	jose.RS256, jose.RS384, jose.RS512, jose.PS256, jose.PS384, jose.PS512, jose.ES256, jose.ES384, jose.ES512, jose.EdDSA,
}

// secretAlgorithms contains the algorithms with a shared secret. They are never combined with public keys.
// Otherwise, a client could use a public key as the secret.
var secretAlgorithms = []jose.SignatureAlgorithm{jose.HS256, jose.HS384, jose.HS512}

// tokenVerifier determines the account of a request from its bearer token, a JWT (RFC 7519).
type tokenVerifier struct {
	claim      string // the claim that identifies the account
	algorithms []jose.SignatureAlgorithm
	issuers    []string // jwt_issuer; nil means any
	expected   expectedClaims
	registry   *issuers.Registry
	tokenKeys
}

// expectedClaims describes valid tokens. "" means any.
type expectedClaims struct {
	Issuer   string // the first in jwt_issuer, which stands for all
	Audience string
}

// tokens returns the verifier for account: jwt:CLAIM, or nil if account has another value.
func (c *checker) tokens(config Config) *tokenVerifier {
	claim, ok := strings.CutPrefix(config.Tenant, "jwt:")
	if !ok {
		for _, option := range [][2]string{{"jwt_keys", config.JWTKeys}, {"jwt_secret_file", config.JWTSecretFile}, {"jwt_issuer", config.JWTIssuer}, {"jwt_audience", config.JWTAudience}} {
			if option[1] != "" {
				c.check(option[0], errors.New("the option requires account: jwt:CLAIM"))
			}
		}
		return nil
	}
	// All clients have the same iss, and every refreshed token has another jti. Of the claims in RFC 7519 §4.1, only sub
	// identifies an account.
	if slices.Contains([]string{"iss", "aud", "exp", "nbf", "iat", "jti"}, claim) {
		c.check("account", fmt.Errorf("the claim %s does not identify an account: expected one that does, such as sub", claim))
	}
	v := &tokenVerifier{claim: claim, algorithms: publicKeyAlgorithms, registry: issuers.New(config.Service, claim)}
	var err error
	v.issuers, err = parseIssuers(config.JWTIssuer)
	c.check("jwt_issuer", err)
	v.expected.Audience = config.JWTAudience
	if len(v.issuers) > 0 {
		v.expected.Issuer = v.issuers[0]
	}
	if config.JWTSecretFile != "" && config.JWTKeys == "" {
		v.algorithms = secretAlgorithms
		v.tokenKeys, err = readTokenSecret(config.JWTSecretFile)
		c.check("jwt_secret_file", err)
		return v
	}
	if config.JWTSecretFile != "" {
		c.check("jwt_secret_file", errors.New("the option cannot be combined with jwt_keys: use a secret for HS256, and public keys for other algorithms"))
	}
	v.tokenKeys, err = readPublicKeys(config.JWTKeys)
	c.check("jwt_keys", err)
	return v
}

// account returns the caller for the value of an Authorization header. It returns an unauthenticated problem unless the
// header contains a valid token with the claim, and an unavailable problem if the token cannot be checked.
func (v *tokenVerifier) account(authorization string) (Caller, error) {
	refuse := func(format string, args ...any) (Caller, error) {
		return Caller{}, onced.Problemf(onced.CodeUnauthenticated, format, args...)
	}
	scheme, text, _ := strings.Cut(authorization, " ")
	if !strings.EqualFold(scheme, "Bearer") {
		return refuse("this operation requires a bearer token, which identifies the account")
	}
	token, err := jwt.ParseSigned(strings.TrimLeft(text, " "), v.algorithms)
	if err != nil {
		return refuse("the bearer token is not a JWT with a supported signature: expected one of %v", v.algorithms)
	}
	if err := v.verify(token); err != nil {
		return Caller{}, err
	}
	var claims jwt.Claims
	var all map[string]json.RawMessage
	if err := token.UnsafeClaimsWithoutVerification(&claims, &all); err != nil { // verify has verified them
		return refuse("the bearer token has invalid claims")
	}
	if claims.Expiry == nil {
		return refuse("the bearer token never expires: expected one with the claim exp")
	}
	issuer := claims.Issuer
	if v.issuers != nil {
		if !slices.Contains(v.issuers, issuer) {
			return refuse("the bearer token has the wrong issuer (iss): the gateway's jwt_issuer does not list %.100q", issuer)
		}
		issuer = v.expected.Issuer
	}
	if v.expected.Audience != "" && !isFor(v.expected.Audience, claims.Audience, all["client_id"]) {
		return refuse("the bearer token was issued for another service (aud)")
	}
	switch err := claims.ValidateWithLeeway(jwt.Expected{}, tokenLeeway); err {
	case nil:
	case jwt.ErrExpired:
		return refuse("the bearer token has expired; get a new one, and send the request again with the same idempotency key")
	default:
		return refuse("the bearer token is not valid yet")
	}
	value := accountName(all[v.claim])
	if value == "" {
		return refuse("the bearer token does not identify an account: expected text or a whole number in the claim %s", v.claim)
	}
	return v.caller(issuer, value), nil
}

// isFor reports whether a token was issued for an audience. The access tokens of Amazon Cognito have no aud, and name the
// application in client_id.
func isFor(audience string, aud jwt.Audience, clientID json.RawMessage) bool {
	return aud.Contains(audience) || len(aud) == 0 && accountName(clientID) == audience
}

func (v *tokenVerifier) caller(issuer, value string) Caller {
	return Caller{Tenant: stored.TokenTenant(issuer, v.claim, value), Issuer: issuer, Name: value}
}

var wholeNumber = regexp.MustCompile(`^-?[0-9]+$`)

// accountName returns the text or the whole number in a claim, or "" for any other value. A number and its text are the
// same account, because issuers change from one to the other.
func accountName(claim json.RawMessage) string {
	if wholeNumber.Match(claim) {
		return string(claim)
	}
	var text string
	if json.Unmarshal(claim, &text) != nil || strings.ContainsRune(text, utf8.RuneError) { // different invalid texts would be the same account
		return ""
	}
	return text
}
