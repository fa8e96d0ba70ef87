// Package crypt contains the keys for encryption at rest, and encrypts short messages with them.
//
// An operator's key is never used directly. HKDF-SHA256 derives its [ID], a key for messages, and a key for each file. Messages
// use XChaCha20-Poly1305, whose random nonces are long enough for any number of them.
package crypt

import (
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"slices"

	"golang.org/x/crypto/chacha20poly1305"
)

// KeyBytes is the length of a key.
const KeyBytes = 32

// IDBytes is the length of an ID.
const IDBytes = 16

// ID identifies a key in files and for operators, in hexadecimal. It reveals nothing about the key. None is that of no key.
type ID string

// None is the ID for data that is not encrypted.
const None ID = ""

// Key is an encryption key. A nil *Key stands for no encryption. It is safe for concurrent use.
type Key struct {
	id       ID
	secret   []byte
	messages cipher.AEAD
}

// NewKey returns the key with the given secret.
func NewKey(secret [KeyBytes]byte) *Key {
	k := &Key{secret: secret[:]}
	k.id = ID(hex.EncodeToString(k.derive(nil, "id")[:IDBytes/2]))
	k.messages, _ = chacha20poly1305.NewX(k.derive(nil, "messages")) // The key has the right length.
	return k
}

// derive returns a key for one purpose. Stored data depends on the purposes, so they must never change.
func (k *Key) derive(salt []byte, purpose string) []byte {
	key, err := hkdf.Key(sha256.New, k.secret, salt, "onced at rest v1 "+purpose, KeyBytes)
	if err != nil {
		panic(err) // Only invalid lengths cause an error.
	}
	return key
}

// ID returns the key's ID, or None if k is nil.
func (k *Key) ID() ID {
	if k == nil {
		return None
	}
	return k.id
}

// String returns the ID, so that no log can show the secret.
func (k *Key) String() string { return string(k.ID()) }

// ForFile returns the key for the one file that has this random salt.
func (k *Key) ForFile(salt []byte) []byte { return k.derive(salt, "file") }

// ErrForged means that a message, or what it is bound to, has changed.
var ErrForged = errors.New("it does not decrypt with its key")

// Seal appends an encrypted message to b. Open accepts it only with the same context.
func (k *Key) Seal(b, message, context []byte) []byte {
	const nonceBytes = chacha20poly1305.NonceSizeX
	b = slices.Grow(b, nonceBytes+len(message)+chacha20poly1305.Overhead)
	nonce := b[len(b) : len(b)+nonceBytes]
	rand.Read(nonce) // It never returns an error.
	return k.messages.Seal(b[:len(b)+nonceBytes], nonce, message, context)
}

// Open decrypts the result of Seal, and appends the message to b.
func (k *Key) Open(b, sealed, context []byte) ([]byte, error) {
	const nonceBytes = chacha20poly1305.NonceSizeX
	if len(sealed) < nonceBytes {
		return nil, ErrForged
	}
	b, err := k.messages.Open(b, sealed[:nonceBytes], sealed[nonceBytes:], context)
	if err != nil {
		return nil, ErrForged
	}
	return b, nil
}
