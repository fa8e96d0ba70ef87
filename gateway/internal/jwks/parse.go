// Package jwks provides the public keys of an identity provider, from a file or from a URL.
//
// Both can contain PEM, a JWKS (RFC 7517), or a JSON object that maps the IDs of keys to PEM, as Google and Firebase
// publish it. A file is read once. A [Remote] follows the provider's rotation of its keys.
package jwks

import (
	"bytes"
	"cmp"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/go-jose/go-jose/v4"

	"github.com/onced/onced/internal/usertext"
)

var (
	errNoKeys    = errors.New("expected a PEM public key or certificate, or a JWKS with a public key for signatures")
	errEmptyJWKS = fmt.Errorf("the set has no usable key: %w", errNoKeys)
)

// ReadFile returns the keys in a file. It fails if one of them is invalid or private.
func ReadFile(path string) ([]jose.JSONWebKey, error) {
	text, err := usertext.Read(path)
	if err != nil {
		return nil, err
	}
	keys, err := parse(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return keys, nil
}

// parse returns the public signing keys in text, and fails if it finds no key. If only some keys of a JSON document are
// invalid, it returns both the valid keys and an error.
func parse(text []byte) (keys []jose.JSONWebKey, err error) {
	if !json.Valid(text) {
		text = []byte(strings.Join(usertext.Lines(text), "\n"))
	}
	if bytes.HasPrefix(bytes.TrimSpace(text), []byte("{")) {
		keys, err = parseJSON(text)
	} else {
		keys, err = parsePEM(text, "")
	}
	if err == nil && len(keys) == 0 {
		err = errNoKeys
	}
	return keys, err
}

func parseJSON(text []byte) ([]jose.JSONWebKey, error) {
	var document struct {
		Keys []json.RawMessage `json:"keys"`
		URL  string            `json:"jwks_uri"`
	}
	switch err := json.Unmarshal(text, &document); {
	case err != nil:
		return nil, err
	case document.Keys != nil:
		return parseSet(document.Keys)
	case document.URL != "":
		return nil, fmt.Errorf("this is the provider's configuration, not its keys: set jwt_keys to %.200q", document.URL)
	}
	var byID map[string]string
	if json.Unmarshal(text, &byID) != nil {
		return nil, errNoKeys
	}
	return parseByID(byID)
}

// parseSet parses the members of a JWKS. It skips keys of unknown types and keys for encryption, which identity providers
// publish in the same set.
func parseSet(members []json.RawMessage) (keys []jose.JSONWebKey, first error) {
	for i, raw := range members {
		var key jose.JSONWebKey
		switch err := key.UnmarshalJSON(raw); {
		case errors.Is(err, jose.ErrUnsupportedKeyType) || key.Use == "enc":
		case err != nil:
			first = cmp.Or(first, fmt.Errorf("keys[%d]: %w", i, err))
		case !key.IsPublic():
			first = cmp.Or(first, fmt.Errorf("keys[%d] is a secret key: expected only public keys", i))
		default:
			keys = append(keys, key)
		}
	}
	if first == nil && len(keys) == 0 {
		return nil, errEmptyJWKS
	}
	return keys, first
}

func parseByID(byID map[string]string) (keys []jose.JSONWebKey, first error) {
	for _, id := range slices.Sorted(maps.Keys(byID)) {
		found, err := parsePEM([]byte(byID[id]), id)
		if err == nil && len(found) == 0 {
			err = errNoKeys
		}
		if keys = append(keys, found...); err != nil && first == nil {
			first = fmt.Errorf("the member %.60q: %w", id, err)
		}
	}
	return keys, first
}

// parsePEM returns keys with the given ID.
func parsePEM(text []byte, id string) (keys []jose.JSONWebKey, err error) {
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
			err = fmt.Errorf("it contains a %.40s: expected only public keys and certificates", block.Type)
		}
		if err != nil {
			return nil, err
		}
		k := jose.JSONWebKey{Key: key, KeyID: id}
		if !k.Valid() {
			return nil, fmt.Errorf("it contains a key of type %T: expected RSA, ECDSA, or Ed25519", key)
		}
		keys = append(keys, k)
	}
	return keys, nil
}
