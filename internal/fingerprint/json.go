package fingerprint

import (
	"bytes"
	"encoding/binary"
	"encoding/json/jsontext"
	"io"
	"slices"
)

const (
	maxDepth = 128     // deeper nesting is compared byte by byte
	maxJSON  = 1 << 31 // so that offsets fit in 32 bits
)

// canonicalJSON returns an encoding of the JSON text in body. Two texts have the same encoding if and
// only if they have the same meaning: members are sorted by name, strings are unescaped, numbers stay as
// written, and white space is removed. The encoding is not JSON. Every part starts with its length, so
// that different texts cannot have the same encoding.
//
// It returns false if the body is not valid JSON, repeats a member, or is nested too deeply. Its memory
// use is proportional to the size of the body, whatever the body contains.
func canonicalJSON(body []byte, marks *pointers) ([]byte, bool) {
	e, ok := encode(body, marks)
	return e.out, ok
}

// encode is canonicalJSON, but returns the encoder, which also has the values that marks selects.
//
// If there are marks, strings can be invalid Unicode, such as half of an emoji ("\ud83d"). Many programs send them in
// texts that they have truncated, and the marked fields must still be found. Such strings are compared as written.
func encode(body []byte, marks *pointers) (*encoder, bool) {
	if len(body) > maxJSON {
		return &encoder{}, false
	}
	e := &encoder{
		// encodeObject detects repeated members with less memory than the decoder.
		in: jsontext.NewDecoder(bytes.NewBuffer(body), jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(marks.any())),
		// Only numbers get longer: a digit and a comma become three bytes.
		out: make([]byte, 0, len(body)+len(body)/2+16),
	}
	if !e.value(marks, 0) {
		return e, false
	}
	_, err := e.in.ReadToken()
	return e, err == io.EOF
}

// Tags of the encoding.
const (
	tagObject  = '{'
	tagArray   = '['
	tagString  = 's'
	tagInvalid = 'u' // a string that is invalid Unicode
	tagNumber  = 'n'
	tagTrue    = 't'
	tagFalse   = 'f'
	tagNull    = 'z'
	tagIgnored = 'x' // an ignored element of an array
)

type encoder struct {
	in      *jsontext.Decoder
	out     []byte   // the encoding so far
	members []member // of all unfinished objects, the innermost last
	spare   []byte   // for short-lived parts of the encoding

	selected map[*pointers][]byte // the encodings of the selected values
}

// member is the range of encoder.out that contains the name and the value of an object's member. The
// range of an ignored member is empty, but its name remains in out until the object is complete.
type member struct{ start, end uint32 }

// value appends the encoding of the next value to out.
func (e *encoder) value(marks *pointers, depth int) bool {
	if depth > maxDepth {
		return false
	}
	switch e.in.PeekKind() {
	case '{':
		return e.object(marks, depth)
	case '[':
		return e.array(marks, depth)
	}
	literal, err := e.in.ReadValue()
	if err != nil {
		return false
	}
	switch literal.Kind() {
	case '"':
		if text, ok := e.unquote(literal); ok {
			e.out = appendPart(append(e.out, tagString), text)
		} else {
			e.out = appendPart(append(e.out, tagInvalid), literal)
		}
	case '0':
		e.out = appendPart(append(e.out, tagNumber), literal)
	case 't':
		e.out = append(e.out, tagTrue)
	case 'f':
		e.out = append(e.out, tagFalse)
	default:
		e.out = append(e.out, tagNull)
	}
	return true
}

// unquote returns the text of a JSON string. It is valid until the next call to scratch. unquote returns false if the text
// is invalid Unicode.
func (e *encoder) unquote(literal jsontext.Value) ([]byte, bool) {
	text, err := jsontext.AppendUnquote(e.scratch(len(literal)), literal)
	return text, err == nil
}

func (e *encoder) object(marks *pointers, depth int) bool {
	start, first := len(e.out), len(e.members)
	_, _ = e.in.ReadToken()
	for e.in.PeekKind() != '}' {
		if !e.member(marks, depth) {
			return false
		}
	}
	if _, err := e.in.ReadToken(); err != nil {
		return false
	}
	ok := e.encodeObject(start, e.members[first:])
	e.members = e.members[:first]
	return ok
}

func (e *encoder) member(marks *pointers, depth int) bool {
	literal, err := e.in.ReadValue()
	if err != nil {
		return false
	}
	name, ok := e.unquote(literal)
	if !ok {
		return false
	}
	start, below := len(e.out), marks.child(name)
	e.out = appendPart(e.out, name)
	value := len(e.out)
	if !e.value(below, depth+1) {
		return false
	}
	e.selectFrom(value, below)
	end := len(e.out)
	if below.has(ignored) {
		e.out, end = e.out[:value], start
	}
	if len(e.members) == cap(e.members) {
		e.members = slices.Grow(e.members, len(e.members)+4) // append would allocate more memory in total
	}
	e.members = append(e.members, member{uint32(start), uint32(end)})
	return true
}

// selectFrom copies the value whose encoding begins at start if its pointer selects it.
func (e *encoder) selectFrom(start int, p *pointers) {
	if !p.has(selected) {
		return
	}
	if e.selected == nil {
		e.selected = map[*pointers][]byte{}
	}
	e.selected[p] = bytes.Clone(e.out[start:])
}

// encodeObject replaces an object's members, which begin at start, with the encoding of the object. It
// returns false if a member is repeated, because upstreams disagree on which one counts.
func (e *encoder) encodeObject(start int, members []member) bool {
	slices.SortFunc(members, func(a, b member) int { return bytes.Compare(e.name(a), e.name(b)) })
	count := 0
	for i, m := range members {
		if i > 0 && bytes.Equal(e.name(m), e.name(members[i-1])) {
			return false
		}
		if m.end > m.start {
			count++
		}
	}
	sorted := e.scratch(1 + binary.MaxVarintLen64 + len(e.out) - start)
	sorted = binary.AppendUvarint(append(sorted, tagObject), uint64(count))
	for _, m := range members {
		sorted = append(sorted, e.out[m.start:m.end]...)
	}
	e.out, e.spare = append(e.out[:start], sorted...), sorted
	return true
}

func (e *encoder) name(m member) []byte {
	size, n := binary.Uvarint(e.out[m.start:])
	name := e.out[int(m.start)+n:]
	return name[:size]
}

// scratch returns an empty slice with room for n bytes. It is valid until the next call.
func (e *encoder) scratch(n int) []byte {
	if n > cap(e.spare) {
		e.spare = make([]byte, 0, n+n/8+256) // The enclosing object is often only a little longer.
	}
	return e.spare[:0]
}

func (e *encoder) array(marks *pointers, depth int) bool {
	start, count := len(e.out), 0
	e.out = append(e.out, tagArray, 0) // one byte for the count, which is rarely longer
	_, _ = e.in.ReadToken()
	for ; e.in.PeekKind() != ']'; count++ {
		below, element := marks.element(count), len(e.out)
		if !e.value(below, depth+1) {
			return false
		}
		e.selectFrom(element, below)
		if below.has(ignored) {
			e.out = append(e.out[:element], tagIgnored)
		}
	}
	if _, err := e.in.ReadToken(); err != nil {
		return false
	}
	var number [binary.MaxVarintLen64]byte
	e.out = slices.Replace(e.out, start+1, start+2, binary.AppendUvarint(number[:0], uint64(count))...)
	return true
}

func appendPart(b, part []byte) []byte {
	return append(binary.AppendUvarint(b, uint64(len(part))), part...)
}
