package textfile

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"unicode/utf16"
	"unicode/utf8"
)

// Mark is the byte order mark in UTF-8.
const Mark = "\ufeff"

// HasUTF16Mark reports whether content begins with the byte order mark of UTF-16.
func HasUTF16Mark(content []byte) bool {
	return bytes.HasPrefix(content, []byte("\xff\xfe")) || bytes.HasPrefix(content, []byte("\xfe\xff"))
}

var (
	errUTF32   = errors.New("the text is in UTF-32; save it as UTF-8")
	errDamaged = errors.New("the text begins as UTF-16, but continues in another encoding or is cut off; save it as UTF-8")
)

// NewReader returns the text of r in UTF-8, without a byte order mark. It keeps the line endings, and it keeps bytes that
// are not valid UTF-8, so that the caller can refuse them where they matter. It reads nothing before its first Read.
func NewReader(r io.Reader) io.Reader { return &reader{source: bufio.NewReader(r)} }

type reader struct {
	source  *bufio.Reader
	begun   bool
	order   binary.ByteOrder // nil for UTF-8
	pending []byte           // decoded, but not yet returned
	err     error
}

// Read implements io.Reader.
func (r *reader) Read(p []byte) (int, error) {
	if !r.begun {
		r.begun, r.err = true, r.detect()
	}
	if r.order == nil && r.err == nil {
		return r.source.Read(p)
	}
	for r.err == nil && len(r.pending) < len(p) && (len(r.pending) == 0 || r.source.Buffered() >= 4) {
		r.err = r.decodeRune()
	}
	if len(r.pending) == 0 {
		return 0, r.err
	}
	n := copy(p, r.pending)
	r.pending = r.pending[:copy(r.pending, r.pending[n:])]
	return n, nil
}

// detect finds the encoding, and skips the mark. UTF-16 without a mark is recognized if it begins with two ASCII characters.
func (r *reader) detect() error {
	start, err := r.source.Peek(4)
	if err != nil && err != io.EOF {
		return err
	}
	begins := func(prefix string) bool { return bytes.HasPrefix(start, []byte(prefix)) }
	ascii := func(i int) bool {
		return len(start) == 4 && start[i] != 0 && start[i] < utf8.RuneSelf && start[i^1] == 0
	}
	skip := 0
	switch {
	case begins("\xff\xfe\x00\x00"), begins("\x00\x00\xfe\xff"):
		return errUTF32
	case begins(Mark):
		skip = len(Mark)
	case begins("\xff\xfe"):
		r.order, skip = binary.LittleEndian, 2
	case begins("\xfe\xff"):
		r.order, skip = binary.BigEndian, 2
	case ascii(0) && ascii(2):
		r.order = binary.LittleEndian
	case ascii(1) && ascii(3):
		r.order = binary.BigEndian
	}
	_, err = r.source.Discard(skip)
	return err
}

// decodeRune moves one character of UTF-16 to pending. It refuses a damaged one, because a replacement would silently
// change a key or a secret.
func (r *reader) decodeRune() error {
	c, err := r.unit()
	if err != nil {
		return err
	}
	if utf16.IsSurrogate(c) {
		low, err := r.unit()
		if err != nil && err != io.EOF {
			return err
		}
		if c = utf16.DecodeRune(c, low); c == utf8.RuneError {
			return errDamaged
		}
	}
	r.pending = utf8.AppendRune(r.pending, c)
	return nil
}

func (r *reader) unit() (rune, error) {
	b, err := r.source.Peek(2)
	if err != nil {
		if err == io.EOF && len(b) == 1 {
			err = errDamaged
		}
		return 0, err
	}
	c := rune(r.order.Uint16(b))
	_, err = r.source.Discard(2)
	return c, err
}
