package stored

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"strings"

	"github.com/onced/onced"
)

// This file names the internal records that have copies of an operation's content. Their writers and the erasure both use
// it, so that they agree.

// NotificationTenant has the notes and events of the notifier.
const NotificationTenant = "onced:notifications"

// KeylessScope is the scope of the keys that a gateway invents for payments without one.
const KeylessScope = "keyless"

// The kinds of internal records that store a response.
const (
	RedirectNote = "redirect"
	ReleasedNote = "released" // of an asynchronous attempt that was not executed
	FreedNote    = "freed"    // the first release's name for ReleasedNote
	KeylessNote  = "keyless"  // of an unknown attempt that equal requests without a key share
)

// NoteID returns the ID of an internal record about an operation. It contains a digest of the key, because the key itself can be
// too long.
func NoteID(kind string, operation onced.ID) onced.ID {
	return onced.ID{Tenant: operation.Tenant, Scope: InternalScope, Key: onced.Key(kind + "." + KeyDigest(operation))}
}

// RedirectLabel is the label of a stored redirect. Its value is the KeyDigest of the operation, by which an erasure finds it.
const RedirectLabel = "redirect_of"

// KeyDigest identifies an operation within its tenant.
func KeyDigest(operation onced.ID) string {
	sum := sha256.Sum256([]byte(operation.Scope + "\x00" + string(operation.Key)))
	return base64.RawURLEncoding.EncodeToString(sum[:])
}

// ReleasedPrefixes returns how the keys begin that store the responses of an operation's released attempts.
func ReleasedPrefixes(operation onced.ID) []string {
	return []string{string(NoteID(ReleasedNote, operation).Key) + ".", string(NoteID(FreedNote, operation).Key) + "."}
}

// IsResponse reports whether the key of an internal record is that of a stored response.
func IsResponse(key onced.Key) bool {
	kind, _, _ := strings.Cut(string(key), ".")
	return kind == RedirectNote || kind == ReleasedNote || kind == FreedNote || kind == KeylessNote
}

// labelHeader precedes the name of a label in the headers of a stored note or event.
const labelHeader = "Label-"

// LabelHeaders returns headers with the digests of an erased subject, which can be nil. They let an erasure by label find a
// note or an event whose key has no record. They are not sent.
func LabelHeaders(erased *onced.Subject) (headers []onced.Header) {
	if erased == nil {
		return nil
	}
	for _, name := range erased.LabelNames() {
		digests, _ := onced.LabelDigests(erased.Labels[name])
		headers = append(headers, onced.Header{Name: labelHeader + name, Value: digests})
	}
	return headers
}

// NoteLabels returns a subject with the labels in the result of LabelHeaders.
func NoteLabels(headers []onced.Header) *onced.Subject {
	s := &onced.Subject{Labels: map[string]string{}}
	for _, h := range headers {
		s.Labels[strings.TrimPrefix(h.Name, labelHeader)] = onced.ErasedLabel(h.Value)
	}
	return s
}

// NoteAbout is the key that a note or an event is about.
type NoteAbout struct {
	onced.ID
	Order string // "" unless it is a payment
}

// EraseNotification returns the record that a note or an event is about, and its JSON without the content of that record. ok is
// false if it has no such content.
func EraseNotification(body []byte) (about NoteAbout, erased []byte, ok bool) {
	var members map[string]json.RawMessage
	if json.Unmarshal(body, &members) != nil {
		return about, nil, false
	}
	if data := members["data"]; data != nil { // It is an event.
		about, members["data"], ok = EraseNotification(data)
	} else {
		reason, _ := json.Marshal(ErasedReason)
		if old := members["unknown_reason"]; old != nil && !bytes.Equal(old, reason) {
			ok, members["unknown_reason"] = true, reason
		}
		ok = ok || members["request"] != nil || members["order"] != nil
		ok = ok && json.Unmarshal(body, &about) == nil && about.Key != "" && onced.CheckFullTenant(about.Tenant) == nil
		delete(members, "request")
		delete(members, "order")
	}
	erased, err := json.Marshal(members)
	return about, erased, ok && err == nil
}

// IssuerTenant is the tenant of the notes in which gateways list the issuers of their JWTs. The body of a note is its issuer.
const IssuerTenant = "onced:issuers"

// IssuerSubject returns how the keys of the notes about a service's issuers begin, if its accounts come from this claim.
func IssuerSubject(service, claim string) string { return NoteDigest("issuers", service, claim) }

// NoteDigest returns a part of the key of such a note.
func NoteDigest(parts ...string) string {
	sum := sha256.Sum256([]byte(Sprintf("%q", parts)))
	return base64.RawURLEncoding.EncodeToString(sum[:16])
}

// TokenTenant returns the tenant for the value of a JWT's claim. The same value from another issuer is another account.
func TokenTenant(issuer, claim, value string) string {
	return onced.HashedTenant(value, Sprintf("onced gateway token v1 %q %q %q", issuer, claim, value))
}
