package routes

import (
	"bytes"
	"crypto/sha512"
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
	"go.yaml.in/yaml/v3"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/issuers"
	"github.com/onced/onced/gateway/internal/jwks"
	"github.com/onced/onced/internal/stored"
	"github.com/onced/onced/internal/usertext"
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

// The issuers are not part of a route's identity (identity.go), because no change of them hides a key: the gateway looks
// under all issuers that have live keys.

// maxIssuers limits jwt_issuer. Each issuer costs a read for every new key.
const maxIssuers = 16

var joinedURLs = regexp.MustCompile(`[, ]https?://|https?://\S+, `)

// parseIssuers returns the issuers in Config.JWTIssuer, which has one on each line.
func parseIssuers(text string) ([]string, error) {
	if text == "" {
		return nil, nil
	}
	list := strings.Split(strings.TrimSuffix(text, "\n"), "\n")
	if len(list) > maxIssuers {
		return nil, fmt.Errorf("the list has %d issuers: expected at most %d, which all have the same accounts", len(list), maxIssuers)
	}
	if slices.Contains(list, "") {
		return nil, errors.New("an issuer is empty: expected the iss of the tokens, or a list of them")
	}
	if joinedURLs.MatchString(text) {
		return nil, errors.New("an issuer contains several URLs: expected a list in brackets, such as [https://a.example, https://b.example]")
	}
	return list, nil
}

// UnmarshalYAML refuses the old names of options, and accepts a list for jwt_issuer. It takes a function instead of a
// yaml.Node, because decoding a node would not reject unknown options.
func (c *Config) UnmarshalYAML(unmarshal func(any) error) error {
	var block struct {
		Issuer   yamlNode            `yaml:"jwt_issuer"`
		Audience *string             `yaml:"jwt_audience"`
		Others   map[string]yamlNode `yaml:",inline"`
	}
	_ = unmarshal(&block) // The second call reports the errors.
	if node := block.Issuer.node; node != nil && node.Kind == yaml.SequenceNode {
		var list []string
		if err := node.Decode(&list); err != nil {
			return err
		}
		written := *node
		defer func() { *node = written }()
		node.Kind, node.Tag, node.Value, node.Content = yaml.ScalarNode, "!!str", strings.Join(list, "\n")+"\n", nil
	}
	if err := c.unmarshalOptions(unmarshal); err != nil {
		return err
	}
	if strings.HasPrefix(c.Tenant, "jwt:") && block.Audience == nil { // Only the file tells a missing option from "".
		var names yamlBlock
		_ = unmarshal(&names) // It has succeeded above.
		return errorAt(names.line("account"), "account: %s requires jwt_audience, or a token for another application would get stored responses; "+
			`set it to the aud of your tokens, or to "" if the issuer serves only this service`, c.Tenant)
	}
	return nil
}

// yamlNode refers to a node of the document that is being decoded.
type yamlNode struct{ node *yaml.Node }

// UnmarshalYAML implements yaml.Unmarshaler.
func (n *yamlNode) UnmarshalYAML(node *yaml.Node) error {
	n.node = node
	return nil
}

// Issuers returns those in jwt_issuer, which have the same accounts. New keys are stored under the first. The caller must not
// modify the list.
func (a Account) Issuers() []string {
	if a.tokens == nil {
		return nil
	}
	return a.tokens.issuers
}

// Registry returns the issuers that have live keys. The account must come from a token.
func (a Account) Registry() *issuers.Registry { return a.tokens.registry }

// Under returns a caller as if its token had another issuer. The account must come from a token.
func (a Account) Under(issuer string, c Caller) Caller { return a.tokens.caller(issuer, c.Name) }

// minTokenSecret is the shortest secret that HS256 allows (RFC 7518 §3.2), in bytes.
const minTokenSecret = 32

// tokenKeys verifies the signatures of tokens.
type tokenKeys struct {
	keys   []jose.JSONWebKey
	remote *jwks.Remote // replaces keys; nil unless jwt_keys is a URL
	hint   string       // for Settings.Hints; "" means none
}

// readPublicKeys returns the keys for jwt_keys. It does not connect to a URL, because a node must start without the provider.
func readPublicKeys(source string) (k tokenKeys, err error) {
	switch {
	case source == "":
		err = errors.New("required with account: jwt:CLAIM, unless jwt_secret_file is set: expected a URL or a file with the public keys of the tokens' issuer")
	case jwks.IsURL(source):
		k.remote, err = jwks.NewRemote(source)
	default:
		k.keys, err = jwks.ReadFile(source)
	}
	return k, err
}

// readTokenSecret reads the secret that the issuer shares with the service. The issuer may decode the file, trim it, or take
// it as it is, so each of these readings is a key.
func readTokenSecret(file string) (k tokenKeys, err error) {
	content, err := usertext.ReadBytes(file, usertext.MaxSize)
	if err != nil {
		return k, err
	}
	secret := usertext.ParseSecret(content)
	if bytes.HasPrefix(secret.Value, []byte("-----BEGIN")) || bytes.HasPrefix(secret.Value, []byte("{")) {
		return k, fmt.Errorf("%s contains keys, not a secret: use jwt_keys", file)
	}
	if len(secret.Value) < minTokenSecret {
		k.hint = fmt.Sprintf("%s: the secret has %d bytes: expected at least %d, as HS256 requires", file, len(secret.Value), minTokenSecret)
		if len(secret.Verbatim) < minTokenSecret {
			return k, errors.New(k.hint)
		}
		k.hint += "; tokens are valid only if the issuer takes the file's comments and encoding for a part of the secret"
	}
	for _, reading := range slices.CompactFunc([][]byte{secret.Value, content, secret.Verbatim}, bytes.Equal) {
		if len(reading) >= minTokenSecret {
			// go-jose wants 64 bytes for HS512, but issuers sign with fewer. HMAC pads a short key with zeros anyway (RFC 2104 §2).
			k.keys = append(k.keys, jose.JSONWebKey{Key: slices.Concat(reading, make([]byte, max(0, sha512.Size-len(reading))))})
		}
	}
	return k, nil
}

// verify returns an unauthenticated problem unless one of the keys has signed the token, and an unavailable problem if that
// is not known.
func (k *tokenKeys) verify(token *jwt.JSONWebToken) error {
	keys, id := k.keys, token.Headers[0].KeyID
	if k.remote != nil {
		keys = k.remote.Keys()
	}
	if signedByAny(token, keys) {
		return nil
	}
	if k.remote != nil && (id == "" || !slices.ContainsFunc(keys, func(key jose.JSONWebKey) bool { return key.KeyID == id })) {
		err := k.remote.Find(id)
		if signedByAny(token, k.remote.Keys()) {
			return nil
		}
		if err != nil {
			return &uncheckedToken{err}
		}
	}
	return onced.Problemf(onced.CodeUnauthenticated, "the bearer token is not signed with a known key")
}

// uncheckedToken is the error for a token whose key could not be fetched. Clients get only its Problem, without the cause.
type uncheckedToken struct{ cause error }

// Error implements error.
func (e *uncheckedToken) Error() string {
	return "the bearer token cannot be checked: " + e.cause.Error()
}

// Unwrap returns the Problem.
func (e *uncheckedToken) Unwrap() error {
	return &onced.Problem{Code: onced.CodeUnavailable, RetryAfter: jwks.Pause,
		Detail: "the bearer token has an unknown key, and the issuer's keys cannot be fetched right now; nothing was started"}
}

// signedByAny reports whether one of the keys has signed the token. A key without an ID fits every token, and a token without
// one fits every key.
func signedByAny(token *jwt.JSONWebToken, keys []jose.JSONWebKey) bool {
	header := token.Headers[0]
	for _, key := range keys {
		if (key.KeyID == "" || header.KeyID == "" || key.KeyID == header.KeyID) &&
			(key.Algorithm == "" || key.Algorithm == header.Algorithm) && token.Claims(key.Key) == nil {
			return true
		}
	}
	return false
}

// RemoteKeys returns the keys at the URL in jwt_keys, or nil if there is no such URL.
func (a Account) RemoteKeys() *jwks.Remote {
	if a.tokens == nil {
		return nil
	}
	return a.tokens.remote
}

// InheritKeys takes over the keys of an earlier configuration with the same URL, so that a reload does not lose them while
// the provider is down. It reports whether it did. The account must not be in use yet.
func (a Account) InheritKeys(old Account) bool {
	own, theirs := a.RemoteKeys(), old.RemoteKeys()
	if own == nil || theirs == nil || own.URL() != theirs.URL() {
		return false
	}
	a.tokens.remote = theirs
	return true
}
