package harness

import (
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"strings"

	"github.com/onced/onced"
)

// Data is a set of random keys. It computes key i and what belongs to it from i, so that callers can verify a replay
// without storing anything. Sequential keys or equal responses would make every store look faster than it is.
type Data struct{ seed uint64 }

// NewData returns a set of new keys.
func NewData() Data { return Data{rand.Uint64()} }

// Key returns key i, a random UUID.
func (d Data) Key(i int) string {
	source := d.source(i, 0)
	var raw [16]byte
	binary.BigEndian.PutUint64(raw[:], source.Uint64())
	binary.BigEndian.PutUint64(raw[8:], source.Uint64())
	raw[6], raw[8] = raw[6]&0x0f|0x40, raw[8]&0x3f|0x80 // version 4 of RFC 9562
	b := make([]byte, 0, 36)
	for _, part := range [][]byte{raw[:4], raw[4:6], raw[6:8], raw[8:10]} {
		b = append(hex.AppendEncode(b, part), '-')
	}
	return string(hex.AppendEncode(b, raw[10:]))
}

// Append appends the text of a pattern for key i.
func (d Data) Append(b []byte, p *Pattern, i int) []byte {
	source, start := d.source(i, p.stream), len(b)
	b = append(b, p.text...)
	var bits uint64
	for n, blank := range p.blanks {
		if n%4 == 0 {
			bits = source.Uint64()
		}
		b[start+blank.offset] = blank.alphabet[(bits&0xffff)*uint64(len(blank.alphabet))>>16]
		bits >>= 16
	}
	return b
}

// Response returns the response of key i.
func (d Data) Response(body *Pattern, i int) *onced.Response {
	return &onced.Response{Status: 201, Headers: []onced.Header{{Name: "Content-Type", Value: "application/json"}}, Body: d.Append(nil, body, i)}
}

// source returns the random numbers of key i. Each stream has its own.
func (d Data) source(i int, stream uint64) (source rand.PCG) {
	const odd = 0x9e3779b97f4a7c15 // spreads neighboring numbers over all bits
	source.Seed(d.seed+stream*odd, uint64(i)*odd)
	return source
}

// Pattern is a text in which some characters are random.
type Pattern struct {
	text   string
	blanks []blank
	stream uint64 // differs between patterns, so that one text does not repeat the characters of another
}

// blank is a random character in a Pattern.
type blank struct {
	offset   int
	alphabet string
}

// alphabets contains the characters that can replace each placeholder.
var alphabets = map[byte]string{
	'#': "0123456789",
	'%': "0123456789abcdef",
	'~': "abcdefghijklmnopqrstuvwxyz012345",
	'*': "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz",
}

func newPattern(text string, stream uint64) *Pattern {
	p := &Pattern{text: text, stream: stream}
	for i := range len(text) {
		if alphabet, ok := alphabets[text[i]]; ok {
			p.blanks = append(p.blanks, blank{i, alphabet})
		}
	}
	return p
}

// Escaped returns the pattern for the same text within a JSON string.
func (p *Pattern) Escaped() *Pattern {
	return newPattern(strings.ReplaceAll(p.text, `"`, `\"`), p.stream)
}

// The streams of random numbers. The keys have stream 0.
const (
	fingerprintStream = iota + 1
	ownerStream
	bodyStream
	orderStream
)

// Patterns for the fields of a reserve.
var (
	Fingerprint = newPattern(strings.Repeat("%", 32), fingerprintStream)
	Owner       = newPattern(strings.Repeat("~", 26), ownerStream)
	OrderBody   = newPattern("ord_"+strings.Repeat("*", 24), orderStream)
)

// Noise returns the pattern of a body of random characters, which no store can compress below 5/8 of its size.
func Noise(bytes int) *Pattern { return newPattern(strings.Repeat("~", bytes), bodyStream) }

// chargeFields are the first fields of a charge.
var chargeFields = []string{
	`"id":"ch_************************"`, `"object":"charge"`, `"amount":1####`, `"currency":"usd"`, `"status":"succeeded"`,
	`"created":17########`, `"customer":"cus_**************"`, `"payment_method":"pm_************************"`,
	`"order":"%%%%%%%%-%%%%-4%%%-a%%%-%%%%%%%%%%%%"`, `"balance_transaction":"txn_************************"`,
	`"card":{"brand":"visa","last4":"####","exp_year":203#,"fingerprint":"****************"}`,
	`"billing":{"name":"~~~~~~ ~~~~~~~~","email":"~~~~~~~~~~@example.com","postal_code":"#####"}`,
}

const chargeItem = `{"id":"li_************************","price":"price_************************","description":"~~~~~~~ ~~~~~ ~~~~~~~~","quantity":1,"amount":1###}`

// ChargeResponse returns the pattern of a body like the response of a payment API: a JSON object with random IDs and amounts.
// Larger bodies have more line items. A body that is too small for an object is Noise.
func ChargeResponse(bytes int) *Pattern {
	const last, end = `"receipt":"`, `"}`
	room := bytes - len(last) - len(end)
	if room < 1 {
		return Noise(bytes)
	}
	text := []byte("{")
	for i := 0; ; i++ {
		field := fmt.Sprintf(`"item_%d":%s`, i-len(chargeFields), chargeItem)
		if i < len(chargeFields) {
			field = chargeFields[i]
		}
		if len(text)+len(field) >= room {
			return newPattern(string(text)+last+strings.Repeat("*", room-len(text))+end, bodyStream)
		}
		text = append(append(text, field...), ',')
	}
}
