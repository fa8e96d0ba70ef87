package crypt

import (
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"

	"github.com/onced/onced/internal/usertext"
)

// MaxKeys is the largest number of keys in a file.
const MaxKeys = 64

// Ring contains the keys of a key file, in its order. It is empty without a file.
type Ring []*Key

// Load reads a key file. It returns an empty Ring if path is "". Its errors do not quote the file.
func Load(path string) (Ring, error) {
	if path == "" {
		return nil, nil
	}
	text, err := usertext.Read(path)
	if err != nil {
		return nil, err
	}
	var ring Ring
	for i, line := range usertext.Lines([]byte(strings.ReplaceAll(string(text), usertext.Mark, ""))) { // Joined files have several marks.
		if line == "" {
			continue
		}
		if strings.HasPrefix(line, "onced-secrets ") {
			return nil, fmt.Errorf("%s is a list of cluster secrets; if onced secret --add-new has changed a file of encryption keys, "+
				"the old key follows the word gateway: keep only that, and rotate as in docs/rotation.md#rotate-the-key", path)
		}
		secret, problem := parseSecret(line)
		if problem != "" {
			return nil, fmt.Errorf("%s, line %d: %s; expected one key on each line, as onced secret or openssl rand -base64 32 creates it", path, i+1, problem)
		}
		if key := NewKey(secret); ring.Find(key.ID()) == nil {
			ring = append(ring, key)
		}
		if len(ring) > MaxKeys {
			return nil, fmt.Errorf("%s has more than %d keys; remove those that onced status shows as unused", path, MaxKeys)
		}
	}
	if len(ring) == 0 {
		return nil, fmt.Errorf("%s contains no key; create the file with onced secret", path)
	}
	return ring, nil
}

// minDistinctBytes tells a placeholder from a key. A random one has fewer with a probability far below 2^-64.
const minDistinctBytes = 12

// parseSecret decodes a key in hexadecimal or Base64, or says what is wrong with it.
func parseSecret(line string) (secret [KeyBytes]byte, problem string) {
	b, err := hex.DecodeString(line)
	if err != nil {
		standard := strings.NewReplacer("-", "+", "_", "/").Replace(strings.TrimRight(line, "="))
		b, err = base64.RawStdEncoding.DecodeString(standard)
	}
	switch {
	case err != nil || len(b) != KeyBytes:
		return secret, fmt.Sprintf("its %d characters are not %d bytes in hexadecimal or Base64", len([]rune(line)), KeyBytes)
	case len(slices.Compact(slices.Sorted(slices.Values(b)))) < minDistinctBytes:
		return secret, "the key is not random"
	}
	return [KeyBytes]byte(b), ""
}

// First returns the first key, or nil.
func (r Ring) First() *Key {
	if len(r) == 0 {
		return nil
	}
	return r[0]
}

// Find returns the key with an ID, or nil.
func (r Ring) Find(id ID) *Key {
	for _, key := range r {
		if key.id == id {
			return key
		}
	}
	return nil
}

// IDs returns the IDs of the keys, in order.
func (r Ring) IDs() (ids []string) {
	for _, key := range r {
		ids = append(ids, string(key.id))
	}
	return ids
}

// Require returns the key with an ID, or nil for None. Otherwise, it returns a *MissingKeyError for what, such as "the backup".
func (r Ring) Require(id ID, what string) (*Key, error) {
	key := r.Find(id)
	if key == nil && id != None {
		return nil, &MissingKeyError{What: what, Needs: id, Has: r.IDs()}
	}
	return key, nil
}

// MissingKeyError means that data is intact, but that its key is not in the Ring.
type MissingKeyError struct {
	What  string
	Needs ID
	Has   []string
}

func (e *MissingKeyError) Error() string {
	if len(e.Has) == 0 {
		return fmt.Sprintf("%s is encrypted with the key %s: set --encryption-key-file to a file with that key", e.What, e.Needs)
	}
	return fmt.Sprintf("%s is encrypted with the key %s, but the encryption key file has only %s: add that key as another line",
		e.What, e.Needs, strings.Join(e.Has, ", "))
}

// Optional returns the keys of a setting that can be nil. A pointer keeps a struct of settings comparable.
func Optional(r *Ring) Ring {
	if r == nil {
		return nil
	}
	return *r
}
