// Package wire converts between package onced and the JSON of the HTTP API (spec §5). The nodes and the Go
// client share it.
//
// Requests are decoded strictly: unknown and repeated fields and anything after the JSON value are errors, so
// that a typo does not go unnoticed. A field with null is the same as a missing one. Responses are decoded
// leniently, so that old clients work with new nodes.
//
// A response body or header value that is not valid UTF-8 is sent as base64, so that every byte is preserved.
package wire
