package stored

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"regexp"
	"strings"

	"github.com/onced/onced"
)

// InternalScope is the scope of onced's own records in each tenant.
const InternalScope = "onced:gateway"

// StepSeed returns the value from which the keys of an operation's steps are derived. Providers store these keys, so
// the result must never change.
func StepSeed(operation onced.ID, fingerprint string) string {
	sum := sha256.Sum256([]byte("onced step v1\n" + operation.Tenant + "\n" + operation.Scope + "\n" + string(operation.Key) + "\n" + fingerprint))
	return hex.EncodeToString(sum[:])
}

// StepKey returns the key of a step. It has the form of a random UUID, which some providers require.
func StepKey(seed, name string) onced.Key {
	d := sha256.Sum256([]byte(seed + "\n" + name))
	d[6], d[8] = d[6]&0x0f|0x40, d[8]&0x3f|0x80
	return onced.Key(fmt.Sprintf("%x-%x-%x-%x-%x", d[:4], d[4:6], d[6:8], d[8:10], d[10:16]))
}

// ErasedReason replaces each UnknownReason of an erased record.
const ErasedReason = "the reason was erased"

var erasedFingerprint = regexp.MustCompile(`^erased:[0-9a-f]{4}$`)

// ErasedFingerprint returns what an erased record keeps of a fingerprint. With the whole one, anyone could test guesses of
// the request. Its 16 bits do not identify a request, but nearly every other one with the same key still gets a conflict. It
// is stored, so it must never change.
func ErasedFingerprint(id onced.ID, fingerprint string) string {
	if fingerprint == "" || erasedFingerprint.MatchString(fingerprint) {
		return fingerprint
	}
	return erasedPrefix + hex.EncodeToString([]byte(fingerprintHash(id, fingerprint)[:erasedHashBytes]))
}

const (
	erasedPrefix    = "erased:"
	erasedHashBytes = 2
)

// fingerprintHash returns a short hash of a fingerprint. For an ErasedFingerprint, it returns the first bytes of the original's hash.
func fingerprintHash(id onced.ID, fingerprint string) string {
	if strings.HasPrefix(fingerprint, erasedPrefix) && erasedFingerprint.MatchString(fingerprint) {
		hash, _ := hex.DecodeString(fingerprint[len(erasedPrefix):]) // The pattern has checked it.
		return string(hash)
	}
	sum := sha256.Sum256([]byte("onced erased fingerprint v1\n" + id.Tenant + "\n" + id.Scope + "\n" + string(id.Key) + "\n" + fingerprint))
	return string(sum[:requestHashBytes])
}
