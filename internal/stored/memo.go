package stored

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/onced/onced"
)

// This file has the hashes by which a cluster remembers a request after its record has ended (spec §3.21).

// Day is a date in UTC, as the number of days since 1970.
type Day int32

const dayMs = 24 * 60 * 60 * 1000

// RememberedDays is for how many days after the day of its completion a request is remembered.
const RememberedDays = 30

// IsRemembered reports whether the periods of a record let the cluster remember it.
// With a tombstone or a short retention, its caller has chosen when it ends. After a long retention, it is too old.
func IsRemembered(retention, tombstone time.Duration) bool {
	const day = dayMs * time.Millisecond
	return tombstone == 0 && retention >= day && retention < RememberedDays*day
}

// DayOf returns the day of an instant.
func DayOf(at onced.Instant) Day { return Day(at / dayMs) }

// Start returns the first instant of the day.
func (d Day) Start() onced.Instant { return onced.Instant(d) * dayMs }

// String returns a text such as 2027-01-08.
func (d Day) String() string { return d.Start().Time().Format(time.DateOnly) }

// MarshalText implements encoding.TextMarshaler.
func (d Day) MarshalText() ([]byte, error) { return []byte(d.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (d *Day) UnmarshalText(text []byte) error {
	date, err := time.Parse(time.DateOnly, string(text))
	*d = DayOf(onced.InstantOf(date))
	return err
}

// Memo is what remains of a key, or of its once_per. A day has one memo for each name. The parts are hashes with these lengths:
//
//	          Name                             Value
//	a key     k key(6) tenant(3) id(3)         fingerprint(0, 2, or 4) tag(0 or 4)
//	a guard   g label(6) tenant(6) guard(4)    for up to four keys: its name without the k, and label name(2)
//
// In a private service, both names end with service(4).
// A name begins with what an operator knows, so that a search needs neither the tenant nor the scope.
// A guard's memo counts only while its day has the memo of one of those keys, so deleting the keys also opens their guard.
//
// Among a billion memos, a new key matches a wrong one with a probability below 1 in 10^19. Two requests with the same key
// and scope, or two guards of one value and tenant, are mistaken for each other once in 4 billion times.
type Memo struct {
	Day         Day // of the completion
	Name, Value string
}

const (
	keyMemo   = "k"
	guardMemo = "g"

	keyTextEnd   = len(keyMemo) + 6
	keyTenantEnd = keyTextEnd + 3
	keyNameBytes = keyTenantEnd + 3

	guardLabelEnd  = len(guardMemo) + 6
	guardTenantEnd = guardLabelEnd + 6
	guardNameBytes = guardTenantEnd + 4

	labelNameBytes = 2
	linkBytes      = keyNameBytes - len(keyMemo) + labelNameBytes
	maxLinks       = 4 // One key is enough to refuse another. Only imports and observed operations add more.

	requestHashBytes = 4 // of a fingerprint, and of a tag
	serviceBytes     = 4
)

// hashParts returns the first bytes of a digest of texts, of which only the last can contain a line break.
func hashParts(bytes int, parts ...string) string {
	text := append(make([]byte, 0, 256), "onced memo v1"...)
	for _, part := range parts {
		text = append(append(text, '\n'), part...)
	}
	sum := sha256.Sum256(text)
	return string(sum[:bytes])
}

// KeyName returns the name of a key's memo.
func KeyName(id onced.ID) string {
	return KeyPrefix(id.Key, id.Tenant) + hashParts(keyNameBytes-keyTenantEnd, id.Tenant, id.Scope, string(id.Key)) + ServiceSuffix(id.Tenant)
}

// ServiceSuffix returns how the names of a tenant's memos end.
func ServiceSuffix(tenant string) string {
	if service := onced.ServiceOf(tenant); service != "" {
		return hashParts(serviceBytes, service)
	}
	return ""
}

// serviceSuffix returns the ServiceSuffix in the name of m.
func (m Memo) serviceSuffix() string {
	if m.IsGuard() {
		return m.Name[guardNameBytes:]
	}
	return m.Name[keyNameBytes:]
}

// InService is like the function InService.
func (m Memo) InService(service string) bool {
	return service == "" || m.serviceSuffix() == ServiceSuffix(onced.FullTenant(service, ""))
}

// KeyPrefix returns how the names of a key begin in all scopes. If tenant is "", the prefix covers all tenants.
func KeyPrefix(key onced.Key, tenant string) string {
	prefix := keyMemo + hashParts(keyTextEnd-len(keyMemo), string(key))
	if tenant == "" {
		return prefix
	}
	return prefix + tenantHash(tenant)
}

func tenantHash(tenant string) string { return hashParts(keyTenantEnd-keyTextEnd, tenant) }

// RequestHash returns the value of a key's memo. The fingerprint can be an ErasedFingerprint. The value "" stands for any request.
func RequestHash(id onced.ID, fingerprint, owner string) string {
	hash := fingerprintHash(id, fingerprint)
	if tag := TagOf(owner); tag != "" {
		hash += hashParts(requestHashBytes, id.Tenant, id.Scope, string(id.Key), tag)
	}
	return hash
}

// splitRequestHash returns the parts of a RequestHash. Either can be "".
func splitRequestHash(hash string) (fingerprint, tag string) {
	if len(hash) <= requestHashBytes {
		return hash, ""
	}
	return hash[:len(hash)-requestHashBytes], hash[len(hash)-requestHashBytes:]
}

// IsRequest reports whether a key's memo stands for the request with a RequestHash.
func (m Memo) IsRequest(hash string) bool {
	remembered, rememberedTag := splitRequestHash(m.Value)
	fingerprint, tag := splitRequestHash(hash)
	if rememberedTag != "" && tag != "" {
		return rememberedTag == tag
	}
	return strings.HasPrefix(fingerprint, remembered)
}

// Merge returns the value with which m replaces a memo of the same day and name.
// It stands for both, and does not depend on their order.
func (m Memo) Merge(old string) string {
	switch {
	case m.Value == old:
		return old
	case m.IsGuard():
		links := slices.Compact(slices.Sorted(slices.Values(splitLinks(old + m.Value))))
		return strings.Join(links[:min(len(links), maxLinks)], "")
	case len(old) >= erasedHashBytes && strings.HasPrefix(m.Value, old[:erasedHashBytes]):
		return old[:erasedHashBytes]
	}
	return ""
}

// GuardPrefix returns how the names of the guards for a label's value begin. label is a digest of that value. If tenant is "",
// the prefix covers all tenants.
func GuardPrefix(label, tenant string) string {
	prefix := guardMemo + hashParts(guardLabelEnd-len(guardMemo), label)
	if tenant == "" {
		return prefix
	}
	return prefix + hashParts(guardTenantEnd-guardLabelEnd, onced.LocalTenant(tenant), label)
}

// GuardSuffix returns what follows the GuardPrefix in each tenant. guard is a digest of its name and value.
func GuardSuffix(guard string) string { return hashParts(guardNameBytes-guardTenantEnd, guard) }

// HasGuard reports whether a guard's memo has this GuardSuffix.
func (m Memo) HasGuard(suffix string) bool { return m.Name[guardTenantEnd:guardNameBytes] == suffix }

// GuardMemo returns the memo of a guard that the key of m blocks. label is the name of the guard's label.
func (m Memo) GuardMemo(name, label string) Memo {
	return Memo{m.Day, name, m.Name[len(keyMemo):keyNameBytes] + hashParts(labelNameBytes, label)}
}

// IsGuard reports whether m is the memo of a guard.
func (m Memo) IsGuard() bool { return strings.HasPrefix(m.Name, guardMemo) }

// splitLinks returns the part of a guard's value for each of its keys.
func splitLinks(value string) (links []string) {
	for ; len(value) >= linkBytes; value = value[linkBytes:] {
		links = append(links, value[:linkBytes])
	}
	return links
}

// KeyNames returns the names of the keys that m belongs to.
func (m Memo) KeyNames() (names []string) {
	if !m.IsGuard() {
		return []string{m.Name}
	}
	for _, link := range splitLinks(m.Value) {
		names = append(names, keyMemo+link[:linkBytes-labelNameBytes]+m.serviceSuffix())
	}
	return names
}

// HasLabel reports whether a key of a guard's memo had its value in a label with this name.
func (m Memo) HasLabel(name string) bool {
	hash := hashParts(labelNameBytes, name)
	return slices.ContainsFunc(splitLinks(m.Value), func(link string) bool { return strings.HasSuffix(link, hash) })
}

// OnlyTenant removes the valid memos of other tenants from a slice. It keeps those of 1 in 16 million others.
func OnlyTenant(memos []Memo, tenant string) []Memo {
	hash := tenantHash(tenant)
	isOwn := func(name string) bool { return name[keyTextEnd:keyTenantEnd] == hash }
	return slices.DeleteFunc(memos, func(m Memo) bool { return !slices.ContainsFunc(m.KeyNames(), isOwn) })
}

// IsValid reports whether the name and the value of m have one of the forms of a Memo.
func (m Memo) IsValid() bool {
	size := len(m.Value)
	hasName := func(bytes int) bool { return len(m.Name) == bytes || len(m.Name) == bytes+serviceBytes }
	if m.IsGuard() {
		return hasName(guardNameBytes) && size > 0 && size <= maxLinks*linkBytes && size%linkBytes == 0
	}
	isRequestHash := size <= 2*requestHashBytes && size%erasedHashBytes == 0
	return strings.HasPrefix(m.Name, keyMemo) && hasName(keyNameBytes) && isRequestHash
}

// AppendMemos appends the encoding of memos to b.
func AppendMemos(b []byte, memos ...Memo) []byte {
	for _, m := range memos {
		b = binary.BigEndian.AppendUint32(b, uint32(m.Day))
		b = append(b, byte(len(m.Name)), byte(len(m.Value)))
		b = append(append(b, m.Name...), m.Value...)
	}
	return b
}

var errDamagedMemos = errors.New("the remembered keys are damaged")

// DecodeMemos is the inverse of AppendMemos.
func DecodeMemos(b []byte) (memos []Memo, _ error) {
	const headBytes = 6
	for rest := string(b); rest != ""; {
		if len(rest) < headBytes {
			return nil, errDamagedMemos
		}
		nameEnd := headBytes + int(rest[4])
		end := nameEnd + int(rest[5])
		if len(rest) < end {
			return nil, errDamagedMemos
		}
		m := Memo{Day(binary.BigEndian.Uint32([]byte(rest[:4]))), rest[headBytes:nameEnd], rest[nameEnd:end]}
		if !m.IsValid() {
			return nil, errDamagedMemos
		}
		memos, rest = append(memos, m), rest[end:]
	}
	return memos, nil
}
