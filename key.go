package onced

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"regexp"
	"strings"
)

// KeyHeader is the canonical name of the header that contains an idempotency key.
const KeyHeader = "Idempotency-Key"

// Maximum lengths in bytes.
const (
	MaxKeyBytes       = 255 // in the HTTP API and under the gateway's contracts stripe and acp
	MaxHeaderKeyBytes = 191 // under the gateway's other contracts
	MaxScopeBytes     = 255
	MaxTenantBytes    = 128
)

// ID identifies a record. Tenants never share records.
type ID struct {
	Tenant string // valid according to CheckFullTenant
	Scope  string // valid according to CheckScope; the default is ""
	Key    Key
}

// Digest identifies the record in logs without revealing its key. It is the first 16 hexadecimal
// digits of the SHA-256 hash of the tenant, scope, and key, separated by NUL bytes.
// It uses the LocalTenant, so that a service and the nodes log the same digest.
func (id ID) Digest() string {
	sum := sha256.Sum256([]byte(LocalTenant(id.Tenant) + "\x00" + id.Scope + "\x00" + string(id.Key)))
	return hex.EncodeToString(sum[:8])
}

// Key is a client's idempotency key, without quotes and escapes. It is case-sensitive.
type Key string

// ParseKey returns the key of a request, given the values of its Idempotency-Key headers. The bare
// form abc and the quoted form "abc" are the same key. max is the maximum length of the key in bytes.
//
// The error is CodeKeyRequired if there is no header, and CodeKeyInvalid if there are several headers
// or the value is invalid (spec §4).
func ParseKey(lines []string, max int) (Key, error) {
	switch len(lines) {
	case 0:
		return "", Problemf(CodeKeyRequired, "the request has no %s header", KeyHeader)
	case 1:
	default:
		return "", Problemf(CodeKeyInvalid, "the request has %d keys; send exactly one", len(lines))
	}
	value := strings.Trim(lines[0], " \t")
	if strings.HasPrefix(value, `"`) {
		return parseQuoted(value, max)
	}
	for i := 0; i < len(value); i++ {
		switch c := value[i]; {
		case c == ',':
			return "", Problemf(CodeKeyInvalid, "the key has a comma at position %d; a key that contains a comma must be quoted", i)
		case c < 0x21 || c > 0x7E:
			return "", Problemf(CodeKeyInvalid, "the key has byte 0x%02X at position %d; an unquoted key must be printable ASCII without spaces", c, i)
		}
	}
	return checkKey(value, max)
}

// parseQuoted parses a Structured Field string (RFC 9651 §3.3.3). value starts with a quote.
func parseQuoted(value string, max int) (Key, error) {
	var key strings.Builder
	for i := 1; i < len(value); i++ {
		switch c := value[i]; {
		case c == '\\':
			i++
			if i == len(value) || value[i] != '"' && value[i] != '\\' {
				return "", Problemf(CodeKeyInvalid, `the quoted key has an invalid escape at position %d; only \" and \\ are allowed`, i-1)
			}
			key.WriteByte(value[i])
		case c == '"':
			if i != len(value)-1 {
				return "", Problemf(CodeKeyInvalid, "the key's closing quote is followed by other characters")
			}
			if text := key.String(); text != strings.TrimSpace(text) { // a header without quotes cannot contain such a key
				return "", Problemf(CodeKeyInvalid, "the quoted key begins or ends with a space")
			}
			return checkKey(key.String(), max)
		default:
			key.WriteByte(c)
		}
	}
	return "", Problemf(CodeKeyInvalid, "the key has no closing quote")
}

// KeyFromPath returns the key from a path segment that has been percent-decoded.
func KeyFromPath(decoded string) (Key, error) { return checkKey(decoded, MaxKeyBytes) }

// checkKey returns the key if it consists of 1 to max bytes of printable ASCII.
func checkKey(key string, max int) (Key, error) {
	if i := unprintable(key); i >= 0 {
		return "", Problemf(CodeKeyInvalid, "the key has byte 0x%02X at position %d; a key must be printable ASCII", key[i], i)
	}
	if key == "" {
		return "", Problemf(CodeKeyInvalid, "the key is empty")
	}
	if len(key) > max {
		return "", Problemf(CodeKeyInvalid, "the key is %d bytes long; the maximum is %d", len(key), max)
	}
	return Key(key), nil
}

// unprintable returns the index of the first byte that is not printable ASCII, or -1.
func unprintable(s string) int {
	for i := range len(s) {
		if s[i] < 0x20 || s[i] > 0x7E {
			return i
		}
	}
	return -1
}

// validTenant reports whether name is a tenant. Every call checks this, and a regular expression is much slower.
func validTenant(name string) bool {
	for _, c := range []byte(name) {
		if !('a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || strings.IndexByte("._:@-", c) >= 0) {
			return false
		}
	}
	return name != "" && len(name) <= MaxTenantBytes
}

// CheckTenant returns a CodeInvalidRequest problem if name is not a valid tenant (spec §5.1).
func CheckTenant(name string) error {
	if !validTenant(name) {
		return Problemf(CodeInvalidRequest, "the tenant %.140q is invalid; expected 1 to %d characters from A-Z a-z 0-9 . _ : @ -", name, MaxTenantBytes)
	}
	return nil
}

// hashLength is the length of what HashedTenant appends to a name.
const hashLength = len("@") + 22

var (
	notInTenant = regexp.MustCompile(`[^A-Za-z0-9._:@-]`)
	hashedName  = regexp.MustCompile(`@[A-Za-z0-9_-]{22}$`)
)

// TenantOf returns the tenant of an account, whose name can contain any characters, such as ann+shop@example.com. If the
// name is not a valid tenant, the result is a similar name with a hash, so that different accounts never share a tenant.
func TenantOf(account string) string {
	if validTenant(account) && !hashedName.MatchString(account) {
		return account
	}
	return HashedTenant(account, "onced account v1 "+account)
}

// HashedTenant returns a tenant that begins with a name, so that operators recognize it, and ends with a hash of an
// identity, which makes it unique.
func HashedTenant(name, identity string) string {
	sum := sha256.Sum256([]byte(identity))
	hash := "@" + base64.RawURLEncoding.EncodeToString(sum[:16])
	return TenantPrefix(name) + hash
}

// TenantPrefix returns how the tenants of an account begin.
func TenantPrefix(account string) string {
	name := notInTenant.ReplaceAllString(account, "_")
	return name[:min(len(name), MaxTenantBytes-hashLength)]
}

// IsTenantOf reports whether a tenant is an account's name, or can be a HashedTenant of it. It ignores the hash, so it is
// also true for the tenants of other accounts. Use it only to narrow a search.
func IsTenantOf(tenant, account string) bool {
	at := hashedName.FindStringIndex(tenant)
	return tenant == account || at != nil && tenant[:at[0]] == TenantPrefix(account)
}

// CheckScope returns a CodeInvalidRequest problem if scope is too long or not printable ASCII.
func CheckScope(scope string) error {
	if len(scope) > MaxScopeBytes {
		return Problemf(CodeInvalidRequest, "the scope is %d bytes long; the maximum is %d", len(scope), MaxScopeBytes)
	}
	if i := unprintable(scope); i >= 0 {
		return Problemf(CodeInvalidRequest, "the scope has byte 0x%02X at position %d; a scope must be printable ASCII", scope[i], i)
	}
	return nil
}

// StoredKey returns the key for the value of a header that another system has stored, with or without its quotes.
func StoredKey(value string) (Key, error) {
	if value = strings.Trim(value, " \t"); strings.HasPrefix(value, `"`) {
		return parseQuoted(value, MaxKeyBytes)
	}
	return checkKey(value, MaxKeyBytes)
}
