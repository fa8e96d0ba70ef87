package upstream

import (
	"fmt"
	"net/http"
	"net/textproto"
	"slices"
	"strings"
)

// hopByHop contains the headers that apply to a single connection (RFC 9110 §7.6.1), and others that are used
// in the same way.
var hopByHop = map[string]bool{
	"Connection": true, "Proxy-Connection": true, "Keep-Alive": true, "Te": true, "Trailer": true,
	"Transfer-Encoding": true, "Upgrade": true, "Proxy-Authenticate": true, "Proxy-Authorization": true,
}

// IsHopByHop reports whether a header always applies to a single connection. name must be in canonical form.
func IsHopByHop(name string) bool { return hopByHop[name] }

// EndToEnd returns the headers of a message that a proxy forwards. It leaves out hop-by-hop headers, those that
// the Connection header names unless they are in keep, and Content-Length, which net/http sets again. The
// result shares its values with h.
func EndToEnd(h http.Header, keep ...string) http.Header {
	out := make(http.Header, len(h)+6) // with room for the gateway's own headers
	for name, values := range h {
		if !hopByHop[name] && name != "Content-Length" {
			out[name] = values
		}
	}
	for _, line := range h["Connection"] {
		for name := range strings.SplitSeq(line, ",") {
			name = textproto.CanonicalMIMEHeaderKey(textproto.TrimString(name))
			if !slices.Contains(keep, name) {
				delete(out, name)
			}
		}
	}
	return out
}

// trimHeaderNames removes white space before the colon of a response header (RFC 9112 §5.1), which net/http
// treats as part of the name. It returns an error if the header determines the length of the body: net/http has
// not recognized it and would accept a truncated body.
func trimHeaderNames(h http.Header) error {
	for sent, values := range h {
		name := textproto.CanonicalMIMEHeaderKey(strings.TrimRight(sent, " \t"))
		if name == sent {
			continue
		}
		if name == "Content-Length" || name == "Transfer-Encoding" {
			return fmt.Errorf("the response's %s header has white space before the colon, so its length is not certain", name)
		}
		delete(h, sent)
		h[name] = append(h[name], values...)
	}
	return nil
}
