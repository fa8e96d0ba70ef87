package routes

import (
	"bytes"
	"crypto/sha512"
	"errors"
	"fmt"
	"slices"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/jwks"
	"github.com/onced/onced/internal/usertext"
)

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
