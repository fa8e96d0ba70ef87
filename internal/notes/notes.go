// Package notes names the internal records that have copies of an operation's content. Their writers and the erasure both use
// it, so that they agree.
package notes

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"strings"

	"github.com/onced/onced"
)

// NotificationTenant has the notes and events about unknown outcomes.
const NotificationTenant = "onced:notifications"

// The kinds of internal records that store a response.
const (
	Redirect = "redirect"
	Released = "released" // of an asynchronous attempt that was not executed
	Freed    = "freed"    // the first release's name for Released
)

// ID returns the ID of an internal record about an operation. It contains a digest of the key, because the key itself can be
// too long.
func ID(kind string, operation onced.ID) onced.ID {
	sum := sha256.Sum256([]byte(operation.Scope + "\x00" + string(operation.Key)))
	return onced.ID{Tenant: operation.Tenant, Scope: onced.InternalScope, Key: onced.Key(kind + "." + base64.RawURLEncoding.EncodeToString(sum[:]))}
}

// ReleasedPrefixes returns how the keys begin that store the responses of an operation's released attempts.
func ReleasedPrefixes(operation onced.ID) []string {
	return []string{string(ID(Released, operation).Key) + ".", string(ID(Freed, operation).Key) + "."}
}

// IsResponse reports whether the key of an internal record is that of a stored response.
func IsResponse(key onced.Key) bool {
	kind, _, _ := strings.Cut(string(key), ".")
	return kind == Redirect || kind == Released || kind == Freed
}

// EraseNotification returns the record that a note or an event is about, and its JSON without the content of that record. ok is
// false if it has no such content.
func EraseNotification(body []byte) (about onced.ID, erased []byte, ok bool) {
	var members map[string]json.RawMessage
	if json.Unmarshal(body, &members) != nil {
		return about, nil, false
	}
	if data := members["data"]; data != nil { // It is an event.
		about, members["data"], ok = EraseNotification(data)
	} else {
		reason, _ := json.Marshal(onced.ErasedReason)
		ok = members["request"] != nil || !bytes.Equal(members["unknown_reason"], reason)
		ok = ok && json.Unmarshal(body, &about) == nil && about.Key != "" && onced.CheckTenant(about.Tenant) == nil
		delete(members, "request")
		members["unknown_reason"] = reason
	}
	erased, err := json.Marshal(members)
	return about, erased, ok && err == nil
}
