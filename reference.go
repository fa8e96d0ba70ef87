package onced

import "strings"

// EncryptedBlobPrefix begins a Response.Reference with the name and the key of a body that a gateway has encrypted.
const EncryptedBlobPrefix = "onced-blob:2:"

// PrintableReference returns the reference without the key that it may contain.
func (r *Response) PrintableReference() string {
	rest, ok := strings.CutPrefix(r.Reference, EncryptedBlobPrefix)
	if !ok {
		return r.Reference
	}
	name, _, _ := strings.Cut(rest, ":")
	return EncryptedBlobPrefix + name
}
