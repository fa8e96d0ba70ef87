package routes

import (
	"bytes"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/onced/onced"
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

// minTokenSecret is the shortest secret that HS256 allows (RFC 7518 §3.2), in bytes.
const minTokenSecret = 32

// tokenVerifier determines the account of a request from its bearer token, a JWT (RFC 7519).
type tokenVerifier struct {
	claim      string // the claim that identifies the account
	keys       []jose.JSONWebKey
	algorithms []jose.SignatureAlgorithm
	expected   jwt.Expected
}

// tokens returns the verifier for tenant: jwt:CLAIM, or nil if tenant has another value.
func (c *checker) tokens(config Config) *tokenVerifier {
	claim, ok := strings.CutPrefix(config.Tenant, "jwt:")
	if !ok {
		for _, option := range [][2]string{{"jwt_keys", config.JWTKeys}, {"jwt_secret_file", config.JWTSecretFile}, {"jwt_issuer", config.JWTIssuer}, {"jwt_audience", config.JWTAudience}} {
			if option[1] != "" {
				c.check(option[0], errors.New("the option requires tenant: jwt:CLAIM"))
			}
		}
		return nil
	}
	// All clients have the same iss, and every refreshed token has another jti. Of the claims in RFC 7519 §4.1, only sub
	// identifies an account.
	if slices.Contains([]string{"iss", "aud", "exp", "nbf", "iat", "jti"}, claim) {
		c.check("tenant", fmt.Errorf("the claim %s does not identify an account: expected one that does, such as sub", claim))
	}
	v := &tokenVerifier{claim: claim, algorithms: publicKeyAlgorithms, expected: jwt.Expected{Issuer: config.JWTIssuer}}
	if config.JWTAudience != "" {
		v.expected.AnyAudience = jwt.Audience{config.JWTAudience}
	}
	var err error
	if config.JWTSecretFile != "" && config.JWTKeys == "" {
		v.algorithms = secretAlgorithms
		v.keys, err = readTokenSecret(config.JWTSecretFile)
		c.check("jwt_secret_file", err)
		return v
	}
	if config.JWTSecretFile != "" {
		c.check("jwt_secret_file", errors.New("the option cannot be combined with jwt_keys: use a secret for HS256, and public keys for other algorithms"))
	}
	v.keys, err = readKeys(config.JWTKeys)
	c.check("jwt_keys", err)
	return v
}

// readTokenSecret reads the secret that the issuer shares with the service, without white space at its ends.
func readTokenSecret(file string) ([]jose.JSONWebKey, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	secret := bytes.TrimSpace(text)
	switch {
	case bytes.HasPrefix(secret, []byte("-----BEGIN")) || bytes.HasPrefix(secret, []byte("{")):
		return nil, fmt.Errorf("%s contains keys, not a secret: use jwt_keys", file)
	case len(secret) < minTokenSecret:
		return nil, fmt.Errorf("%s: the secret has %d bytes: expected at least %d, as HS256 requires", file, len(secret), minTokenSecret)
	}
	return []jose.JSONWebKey{{Key: secret}}, nil
}

// readKeys reads public keys from a PEM file or a JWKS file (RFC 7517).
func readKeys(file string) ([]jose.JSONWebKey, error) {
	if file == "" {
		return nil, errors.New("required with tenant: jwt:CLAIM, unless jwt_secret_file is set: expected a file with the public keys of the tokens' issuer")
	}
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	parse := parsePEM
	if bytes.HasPrefix(bytes.TrimSpace(text), []byte("{")) {
		parse = parseJWKS
	}
	keys, err := parse(text)
	if err == nil && len(keys) == 0 {
		err = errors.New("expected a PEM public key or certificate, or a JWKS with a public key for signatures")
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	return keys, nil
}

func parsePEM(text []byte) (keys []jose.JSONWebKey, err error) {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		var key any
		switch block.Type {
		case "PUBLIC KEY":
			key, err = x509.ParsePKIXPublicKey(block.Bytes)
		case "RSA PUBLIC KEY":
			key, err = x509.ParsePKCS1PublicKey(block.Bytes)
		case "CERTIFICATE":
			var cert *x509.Certificate
			if cert, err = x509.ParseCertificate(block.Bytes); err == nil {
				key = cert.PublicKey
			}
		default:
			err = fmt.Errorf("the file contains a %s: expected only public keys and certificates", block.Type)
		}
		if err != nil {
			return nil, err
		}
		k := jose.JSONWebKey{Key: key}
		if !k.Valid() {
			return nil, fmt.Errorf("the file contains a key of type %T: expected RSA, ECDSA, or Ed25519", key)
		}
		keys = append(keys, k)
	}
	return keys, nil
}

// parseJWKS returns the public keys for signatures. It skips keys of unknown types and keys for encryption, which
// identity providers publish in the same set.
func parseJWKS(text []byte) (keys []jose.JSONWebKey, err error) {
	var set struct {
		Keys []json.RawMessage `json:"keys"`
	}
	if err := json.Unmarshal(text, &set); err != nil {
		return nil, err
	}
	for i, raw := range set.Keys {
		var key jose.JSONWebKey
		err := key.UnmarshalJSON(raw)
		switch {
		case errors.Is(err, jose.ErrUnsupportedKeyType) || key.Use == "enc":
			continue
		case err != nil:
			return nil, fmt.Errorf("keys[%d]: %w", i, err)
		case !key.IsPublic():
			return nil, fmt.Errorf("keys[%d] is a secret key: expected only public keys", i)
		}
		keys = append(keys, key)
	}
	return keys, nil
}

// account returns the tenant for the value of an Authorization header. It returns an unauthenticated problem unless the
// header contains a valid token with the claim.
func (v *tokenVerifier) account(authorization string) (string, error) {
	refuse := func(format string, args ...any) (string, error) {
		return "", onced.Problemf(onced.CodeUnauthenticated, format, args...)
	}
	scheme, text, _ := strings.Cut(authorization, " ")
	if !strings.EqualFold(scheme, "Bearer") {
		return refuse("this operation requires a bearer token, which identifies the account")
	}
	token, err := jwt.ParseSigned(strings.TrimLeft(text, " "), v.algorithms)
	if err != nil {
		return refuse("the bearer token is not a JWT with a supported signature: expected one of %v", v.algorithms)
	}
	if !v.verify(token) {
		return refuse("the bearer token is not signed with a known key")
	}
	var claims jwt.Claims
	var all map[string]json.RawMessage
	if err := token.UnsafeClaimsWithoutVerification(&claims, &all); err != nil { // verify has verified them
		return refuse("the bearer token has invalid claims")
	}
	if claims.Expiry == nil {
		return refuse("the bearer token never expires: expected one with the claim exp")
	}
	switch err := claims.ValidateWithLeeway(v.expected, tokenLeeway); err {
	case nil:
	case jwt.ErrExpired:
		return refuse("the bearer token has expired; get a new one, and send the request again with the same idempotency key")
	case jwt.ErrInvalidIssuer:
		return refuse("the bearer token has the wrong issuer (iss)")
	case jwt.ErrInvalidAudience:
		return refuse("the bearer token was issued for another service (aud)")
	default:
		return refuse("the bearer token is not valid yet")
	}
	value := accountName(all[v.claim])
	if value == "" {
		return refuse("the bearer token does not identify an account: expected text or a whole number in the claim %s", v.claim)
	}
	return v.tenant(claims.Issuer, value), nil
}

// tenant returns the tenant for the value of the claim. The same value from another issuer is another account.
func (v *tokenVerifier) tenant(issuer, value string) string {
	return onced.HashedTenant(value, fmt.Sprintf("onced gateway token v1 %q %q %q", issuer, v.claim, value))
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

// verify reports whether one of the keys has signed the token. A key without an ID fits every token, and a token without
// one fits every key.
func (v *tokenVerifier) verify(token *jwt.JSONWebToken) bool {
	header := token.Headers[0]
	for _, key := range v.keys {
		if (key.KeyID == "" || header.KeyID == "" || key.KeyID == header.KeyID) &&
			(key.Algorithm == "" || key.Algorithm == header.Algorithm) && token.Claims(key.Key) == nil {
			return true
		}
	}
	return false
}
