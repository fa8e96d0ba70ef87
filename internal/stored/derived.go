package stored

import (
	"crypto/sha256"
	"encoding/base64"
	"regexp"
	"strconv"
	"strings"

	"github.com/onced/onced"
)

// This file defines the keys that the gateway derives from parts of a request
// (docs/internals/fingerprints.md#derived-keys). They are stored, so their format cannot change.

// DigestPrefix begins a key that was replaced by a digest.
const DigestPrefix = "sha256:"

// EncodeParts returns a text as it appears in a key.
func EncodeParts(text string) onced.Key { return onced.Key(strconv.Itoa(len(text)) + ":" + text) }

// DerivedKey joins the texts of parts. It writes each one after its length, such as 7:"evt_1", so that different texts always
// result in different keys. A result that a client could not send as an unquoted key is replaced by a digest.
//
// The text of a JSON field is its literal, and that of any other part is its value.
func DerivedKey(texts ...string) onced.Key {
	var joined strings.Builder
	for _, text := range texts {
		joined.WriteString(string(EncodeParts(text)))
	}
	if isKey(joined.String()) {
		return onced.Key(joined.String())
	}
	sum := sha256.Sum256([]byte(joined.String()))
	return onced.Key(DigestPrefix + base64.RawURLEncoding.EncodeToString(sum[:]))
}

// DerivedTexts is the inverse of Key. It returns false for a digest, and for a key that Key cannot have returned.
func DerivedTexts(key onced.Key) (texts []string, ok bool) {
	for rest := string(key); rest != ""; {
		digits, after, _ := strings.Cut(rest, ":")
		n, err := strconv.Atoi(digits)
		if err != nil || n < 0 || n > len(after) {
			return nil, false
		}
		texts, rest = append(texts, after[:n]), after[n:]
	}
	return texts, len(texts) > 0 && DerivedKey(texts...) == key
}

// IsDerived reports whether Key can have returned a key.
func IsDerived(key onced.Key) bool {
	_, ok := DerivedTexts(key)
	return ok || strings.HasPrefix(string(key), DigestPrefix)
}

// PlainID returns the value of a single part as its key. If the value is not a valid key, or looks like a derived one,
// Plain returns Key(value).
func PlainID(value string) onced.Key {
	if key := onced.Key(value); isKey(value) && !IsDerived(key) {
		return key
	}
	return DerivedKey(value)
}

var placeholder = regexp.MustCompile(`^(?:undefined|null|None|nil|NaN|\[object Object\]|<no value>)$|^(?:\{\{|\$\{|<%|<\?)`)

// IsPlaceholder reports whether a value is what programs and templates write in place of an ID that they do not have.
func IsPlaceholder(value string) bool { return placeholder.MatchString(value) }

// isKey reports whether a header with a text has exactly that text as its key.
func isKey(text string) bool {
	key, err := onced.ParseKey([]string{text}, onced.MaxHeaderKeyBytes)
	return err == nil && string(key) == text
}
