package stored

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/json/jsontext"
	"regexp"
	"slices"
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
// PlainID returns DerivedKey(value).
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

// integer matches the JSON of a whole number. Some encoders write 7 as 7.0.
var integer = regexp.MustCompile(`^(-?[0-9]+)(?:\.0+)?$`)

// DerivedLabel returns the text of a label's value in JSON, so that 7 and "7" are the same. It is "" for null. Other types, and
// numbers with a fraction or an exponent, are a CodeInvalidRequest problem.
func DerivedLabel(name string, value []byte) (string, error) {
	switch jsontext.Value(value).Kind() {
	case 'n':
		return "", nil
	case '"':
		if text, err := jsontext.AppendUnquote(nil, value); err == nil {
			return string(text), nil
		}
	case '0':
		if m := integer.FindSubmatch(value); m != nil && strings.Trim(string(m[1]), "-0") == "" {
			return "0", nil
		} else if m != nil {
			return string(m[1]), nil
		}
	}
	return "", onced.Problemf(onced.CodeInvalidRequest, "the value of the label %.80s is neither a string nor an integer", name)
}

var joinedPlaceholder = regexp.MustCompile(`(?:^|[^[:alnum:]])(?:undefined|None|\[object Object\])(?:$|[^[:alnum:]])`)

// placeholderParts has a part of every placeholder. Most values have none, and need no regular expression.
var placeholderParts = []string{"undefined", "null", "None", "nil", "NaN", "[", "<", "{"}

// HasPlaceholder is like IsPlaceholder, but also finds a missing ID that a program has joined with other text, as in
// order-undefined.
func HasPlaceholder(value string) bool {
	isSuspect := slices.ContainsFunc(placeholderParts, func(part string) bool { return strings.Contains(value, part) })
	return isSuspect && (IsPlaceholder(value) || joinedPlaceholder.MatchString(value))
}

// CheckGuards returns a CodeInvalidRequest problem if the value of a guard has a placeholder. All orders would share it, so
// only the first could be paid. s can be nil.
func CheckGuards(s *onced.Subject) error {
	for _, g := range s.Guards() {
		if value := s.Labels[g.Label]; HasPlaceholder(value) {
			return onced.Problemf(onced.CodeInvalidRequest, "the value of the label %s is %.40q, which has a placeholder for a missing value; nothing was started", g.Label, value)
		}
	}
	return nil
}

// CheckOrder is like CheckGuards, for the parts of an order. p can be nil.
func CheckOrder(p *onced.Payment) error {
	if p != nil && slices.ContainsFunc(p.Order, HasPlaceholder) {
		return onced.Problemf(onced.CodeInvalidRequest, "the order is %.80q, which has a placeholder for a missing value; nothing was started", strings.Join(p.Order, "/"))
	}
	return nil
}
