package fingerprint

import (
	"bytes"
	"encoding/json"
	"math"
	"strconv"
)

// normalizeJSON returns r with a JSON body in which all equal numbers are written in the same way, and with the usual
// media type. If the body is not valid JSON, it returns r unchanged.
func normalizeJSON(r Request) Request {
	if r.Coding != "" || !parseMedia(r.Header["Content-Type"]).isJSON() || !json.Valid(r.Body) {
		return r
	}
	r.Header = map[string][]string{"Content-Type": {"application/json"}}
	r.Body = normalizeNumbers(r.Body)
	return r
}

// normalizeNumbers returns a valid JSON text with all numbers in the form of appendNumber.
func normalizeNumbers(text []byte) []byte {
	out := make([]byte, 0, len(text)+len(text)/3+1) // "10," becomes "1e1,"
	for len(text) > 0 {
		n := 1
		switch c := text[0]; {
		case c == '"':
			for ; text[n] != '"'; n++ {
				if text[n] == '\\' {
					n++
				}
			}
			n++
			out = append(out, text[:n]...)
		case c == '-' || c >= '0' && c <= '9':
			n = len(text) - len(bytes.TrimLeft(text, "+-.0123456789eE"))
			out = appendNumber(out, text[:n])
		default:
			out = append(out, c)
		}
		text = text[n:]
	}
	return out
}

// appendNumber appends a JSON number in a form that is the same for all equal numbers: the digits without zeros at either
// end, and an exponent unless it is 0. It never writes out the zeros that an exponent stands for, so that 1e999999999
// stays short. A number with an exponent of more than 18 digits stays as it is.
func appendNumber(out, number []byte) []byte {
	start := len(out)
	mantissa, exponent := number, int64(0)
	if i := bytes.IndexAny(number, "eE"); i >= 0 {
		mantissa = number[:i]
		exponent, _ = strconv.ParseInt(string(number[i+1:]), 10, 64) // out of range, it is the nearest possible value
	}
	mantissa, negative := bytes.CutPrefix(mantissa, []byte("-"))
	if negative {
		out = append(out, '-')
	}
	whole, fraction, _ := bytes.Cut(mantissa, []byte("."))
	first := len(out)
	out = append(append(out, whole...), fraction...)
	digits := bytes.TrimRight(out[first:], "0")
	shift := int64(len(out) - first - len(digits) - len(fraction))
	digits = bytes.TrimLeft(digits, "0")
	switch {
	case len(digits) == 0:
		return append(out[:start], '0')
	case exponent > math.MaxInt64/2 || exponent < math.MinInt64/2:
		return append(out[:start], number...)
	}
	out = append(out[:first], digits...)
	if exponent += shift; exponent != 0 {
		out = strconv.AppendInt(append(out, 'e'), exponent, 10)
	}
	return out
}
