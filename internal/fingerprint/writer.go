package fingerprint

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"hash"
)

// writer computes an HMAC of labeled fields. It writes each field as its label, the number of its
// values, and the values, and precedes every string with its length. Different fields therefore
// never produce the same input.
type writer struct {
	mac  hash.Hash
	num  [binary.MaxVarintLen64]byte
	text []byte // reused by string
}

func newWriter(key []byte) *writer { return &writer{mac: hmac.New(sha256.New, key)} }

func (w *writer) field(label string, values ...[]byte) {
	w.bytes([]byte(label))
	w.count(len(values))
	for _, v := range values {
		w.bytes(v)
	}
}

func (w *writer) strings(label string, values []string) {
	w.bytes([]byte(label))
	w.count(len(values))
	for _, v := range values {
		w.string(v)
	}
}

// string is like bytes, but for a string. It does not allocate memory for each call.
func (w *writer) string(s string) {
	w.text = append(w.text[:0], s...)
	w.bytes(w.text)
}

func (w *writer) bytes(b []byte) {
	w.count(len(b))
	w.mac.Write(b)
}

func (w *writer) count(n int) {
	w.mac.Write(w.num[:binary.PutUvarint(w.num[:], uint64(n))])
}

func (w *writer) sum() []byte { return w.mac.Sum(nil) }
