package upstream

import (
	"cmp"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/net/http/httpguts"
)

// SetForwarded adds the headers that describe the client of a request: X-Forwarded-For, -Host, and -Proto, and
// Forwarded (RFC 7239).
//
// The gateway appends the client's address to the lists in X-Forwarded-For and Forwarded. Earlier elements are
// only as trustworthy as the client. It never contradicts the scheme and the host that an earlier proxy has named,
// because frameworks differ in which header they prefer.
func SetForwarded(h http.Header, in *http.Request) {
	client, _, err := net.SplitHostPort(in.RemoteAddr)
	if err != nil {
		client = "" // not a TCP connection
	}
	if client != "" {
		h["X-Forwarded-For"] = []string{strings.Join(append(slices.Clone(in.Header["X-Forwarded-For"]), client), ", ")}
	}
	proto := "http"
	if in.TLS != nil {
		proto = "https"
	}
	earlier := in.Header["Forwarded"]
	if endsInQuotes(earlier) {
		earlier = nil // the open quoted string would include the gateway's element
	}
	namedHost, namedProto := lastOrigin(earlier)
	namesProto := namedProto != "" || in.Header["X-Forwarded-Ssl"] != nil || in.Header["X-Forwarded-Scheme"] != nil
	_, port, _ := net.SplitHostPort(in.Host)
	changesPort := port != "" && in.Header["X-Forwarded-Proto"] != nil // Spring then ignores the port in Host, but not in ours.
	keepOrSet(h, in, "X-Forwarded-Host", in.Host, namedHost != "" || changesPort)
	keepOrSet(h, in, "X-Forwarded-Proto", proto, namesProto)

	switch {
	case earlier != nil:
		own := forwardedElement(client, namedHost, namedProto)
		h["Forwarded"] = []string{strings.Join(append(slices.Clone(earlier), own), ", ")}
	case hasXForwarded(in.Header):
		delete(h, "Forwarded")
	default:
		h["Forwarded"] = []string{forwardedElement(client, in.Host, proto)}
	}
}

// keepOrSet keeps the client's header. Without one, it sets the value, unless that would override what a proxy has said.
func keepOrSet(h http.Header, in *http.Request, name, value string, overrides bool) {
	sent := strings.Join(in.Header[name], ", ") // one line, as in a later lookup
	if sent != "" || !overrides {
		h[name] = []string{cmp.Or(sent, value)}
	}
}

func hasXForwarded(h http.Header) bool {
	for name := range h {
		if strings.HasPrefix(name, "X-Forwarded-") {
			return true
		}
	}
	return false
}

// originPair matches the host or the scheme in a Forwarded header. Its value cannot contain a separator, so a copy of it
// cannot add an address to the gateway's element.
var originPair = regexp.MustCompile(`(?i)\b(host|proto)="?([\w.:\[\]-]+)`)

// lastOrigin returns the last host and the last scheme in the lines of a Forwarded header. Each can be "".
func lastOrigin(lines []string) (host, proto string) {
	for _, line := range lines {
		for _, pair := range originPair.FindAllStringSubmatch(line, -1) {
			if strings.EqualFold(pair[1], "host") {
				host = pair[2]
			} else {
				proto = pair[2]
			}
		}
	}
	return host, proto
}

// endsInQuotes reports whether any line ends inside a quoted string.
func endsInQuotes(lines []string) bool {
	quoted, escaped := false, false
	for _, line := range lines {
		for _, c := range []byte(line) {
			switch {
			case escaped:
				escaped = false
			case quoted && c == '\\':
				escaped = true
			case c == '"':
				quoted = !quoted
			}
		}
		if quoted {
			return true
		}
	}
	return false
}

// forwardedElement returns an element of the Forwarded header. It leaves out an empty host or scheme.
func forwardedElement(client, host, proto string) string {
	if client == "" {
		client = "unknown"
	} else if strings.Contains(client, ":") { // IPv6; its zone has no meaning on other machines
		client, _, _ = strings.Cut(client, "%")
		client = "[" + client + "]"
	}
	element := "for=" + tokenOrQuoted(client)
	if host != "" {
		element += ";host=" + tokenOrQuoted(host)
	}
	if proto != "" {
		element += ";proto=" + tokenOrQuoted(proto)
	}
	return element
}

var quotedEscapes = strings.NewReplacer(`\`, `\\`, `"`, `\"`)

func tokenOrQuoted(s string) string {
	if httpguts.ValidHeaderFieldName(s) { // header names are tokens
		return s
	}
	return `"` + quotedEscapes.Replace(s) + `"`
}
