package usertext

import (
	"bytes"
	"errors"
	"io"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// Mark is the byte order mark in UTF-8.
const Mark = "\ufeff"

// HasUTF16Mark reports whether content begins with the byte order mark of UTF-16.
func HasUTF16Mark(content []byte) bool {
	return bytes.HasPrefix(content, []byte("\xff\xfe")) || bytes.HasPrefix(content, []byte("\xfe\xff"))
}

var errEncoding = errors.New("the text is damaged, or is neither UTF-8 nor UTF-16 with a byte order mark; save it as UTF-8")

// NewReader returns the text of r in UTF-8, without a byte order mark. It keeps the line endings, and it keeps bytes that
// are not valid UTF-8, so that the caller can refuse them where they matter. It reads nothing before its first Read.
func NewReader(r io.Reader) io.Reader {
	return transform.NewReader(r, &strictDecoder{Transformer: unicode.BOMOverride(transform.Nop)})
}

// strictDecoder refuses what its Transformer cannot read. UTF-32 and UTF-16 without a mark have a NUL near the start, and
// damaged UTF-16 becomes U+FFFD, which would silently change a key.
type strictDecoder struct {
	transform.Transformer
	decoded int64 // bytes so far
	isUTF16 bool
}

// Transform implements transform.Transformer.
func (d *strictDecoder) Transform(dst, src []byte, atEOF bool) (nDst, nSrc int, err error) {
	const startSize = 2 // Callers recognize other formats, such as gzip, which can have a NUL later.
	if d.decoded == 0 && HasUTF16Mark(src) {
		d.isUTF16 = true
	}
	nDst, nSrc, err = d.Transformer.Transform(dst, src, atEOF)
	text := dst[:nDst]
	isUnreadable := d.decoded < startSize && bytes.ContainsRune(text[:min(int64(nDst), startSize-d.decoded)], 0)
	isDamaged := d.isUTF16 && bytes.ContainsRune(text, utf8.RuneError)
	if isUnreadable || isDamaged {
		return 0, 0, errEncoding
	}
	d.decoded += int64(nDst)
	return nDst, nSrc, err
}
