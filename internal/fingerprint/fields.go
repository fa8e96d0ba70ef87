package fingerprint

import (
	"encoding/binary"
	"encoding/json/jsontext"
	"strings"
)

// Fields finds the values of some fields in JSON texts.
type Fields struct {
	names []string // JSON pointers
	root  *pointers
	ends  []*pointers // one for each name
}

// ParseFields returns the fields with the given JSON pointers (RFC 6901). It rejects "", the pointer to the whole text.
func ParseFields(names []string) (*Fields, error) {
	root, ends, err := parsePointers(names, selected)
	return &Fields{names: names, root: root, ends: ends}, err
}

// find returns the canonical encoding of each field in body, and nil for an absent one. It returns false if body has no
// canonical encoding.
func (f *Fields) find(body []byte) ([][]byte, bool) {
	e, ok := encode(body, f.root)
	values := make([][]byte, len(f.ends))
	for i, end := range f.ends {
		values[i] = e.selected[end]
	}
	return values, ok
}

// Literals returns the value of each field in body as a JSON literal, and "" for an absent one. Equal strings have equal
// literals, whatever their escapes, and numbers stay as written. An object is only "{", an array only "[", and
// a string that is invalid Unicode only "u". Literals returns false if body is not valid JSON, repeats a member, or is
// nested too deeply.
func (f *Fields) Literals(body []byte) ([]string, bool) {
	values, ok := f.find(body)
	literals := make([]string, len(values))
	for i, value := range values {
		literals[i] = literal(value)
	}
	return literals, ok
}

// MayBeJSON reports whether a service might read fields from a body as JSON, even if it is invalid here. Many services
// accept a byte order mark, UTF-16, and any media type.
func MayBeJSON(header map[string][]string, body []byte) bool {
	text := body
	for len(text) > 0 && strings.IndexByte("\x00\xef\xbb\xbf\xfe\xff", text[0]) >= 0 {
		text = text[1:]
	}
	return isObjectOrArray(text) || parseMedia(header["Content-Type"]).isJSON()
}

// literal returns the JSON literal with a canonical encoding.
func literal(encoding []byte) string {
	if encoding == nil {
		return ""
	}
	_, n := binary.Uvarint(encoding[1:]) // the length of a string or a number
	switch encoding[0] {
	case tagString:
		quoted, _ := jsontext.AppendQuote(nil, encoding[1+n:])
		return string(quoted)
	case tagNumber:
		return string(encoding[1+n:])
	case tagTrue:
		return "true"
	case tagFalse:
		return "false"
	case tagNull:
		return "null"
	}
	return string(encoding[:1])
}
