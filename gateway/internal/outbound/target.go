package outbound

import (
	"cmp"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"strings"

	"github.com/onced/onced"
)

// Target is the method and URL of a protected request. The record contains it, so that a lookup can have the same host
// as the unknown attempt. The service may find the operation only there.
type Target struct {
	Method string
	URL    url.URL // with the Host header, and without the query, which can contain secrets
	// Forwarded contains the X-Forwarded-Host and Forwarded headers if proxies have set them. Some services use the
	// first host and scheme there instead of the Host header.
	Forwarded http.Header
}

// CutMark is at the end of a path that is too long for the record.
const CutMark = "…"

// TargetOf returns the target of a request.
func TargetOf(r *http.Request) Target {
	t := Target{Method: r.Method, URL: url.URL{Scheme: "http", Host: r.Host, Path: r.URL.Path, RawPath: r.URL.RawPath}, Forwarded: http.Header{}}
	proto, _, _ := strings.Cut(strings.Join(r.Header["X-Forwarded-Proto"], ","), ",")
	if strings.EqualFold(strings.TrimSpace(proto), "https") || proto == "" && r.TLS != nil {
		t.URL.Scheme = "https"
	}
	if host := strings.Join(r.Header["X-Forwarded-Host"], ", "); host != "" && host != r.Host {
		t.Forwarded["X-Forwarded-Host"] = []string{host}
	}
	if first := firstForwarded(r.Header["Forwarded"]); first != "" {
		t.Forwarded["Forwarded"] = []string{first}
	}
	return t
}

// firstForwarded returns the first host and the first scheme in a Forwarded header (RFC 7239).
func firstForwarded(lines []string) string {
	first := map[string]string{}
	for pair := range strings.FieldsFuncSeq(strings.Join(lines, ","), func(c rune) bool { return c == ',' || c == ';' }) {
		name, value, _ := strings.Cut(strings.TrimSpace(pair), "=")
		name = strings.ToLower(name)
		first[name] = cmp.Or(first[name], ";"+name+"="+value)
	}
	return strings.TrimPrefix(first["host"]+first["proto"], ";")
}

// String returns the target for the record, such as "POST https://api.example.com/charge". If a proxy has changed the
// host, "(X-Forwarded-Host: shop.example.com)" follows. A path that is too long for the record is cut.
func (t Target) String() string {
	notes := ""
	for _, name := range []string{"X-Forwarded-Host", "Forwarded"} {
		if value := t.Forwarded.Get(name); value != "" {
			notes += " (" + name + ": " + url.PathEscape(value) + ")"
		}
	}
	line := t.Method + " " + t.URL.Scheme + "://" + t.URL.Host + t.URL.EscapedPath()
	if limit := onced.MaxRequestLine - len(notes); len(line) > limit {
		line = line[:max(limit-len(CutMark), 0)] + CutMark
	}
	return line + notes
}

var targetText = regexp.MustCompile(`^(\S+) (\S+)((?: \([A-Za-z-]+: [^()]+\))*)$`)

// ParseTarget is the inverse of String, except for a path that was cut. It returns false if text does not contain all
// hosts.
func ParseTarget(text string) (Target, bool) {
	parts := targetText.FindStringSubmatch(text)
	if parts == nil {
		return Target{}, false
	}
	u, err := url.Parse(parts[2])
	if err != nil || u.Host == "" || strings.HasSuffix(u.Host, CutMark) {
		return Target{}, false
	}
	t := Target{Method: parts[1], URL: *u, Forwarded: http.Header{}}
	for note := range strings.SplitSeq(strings.TrimSuffix(parts[3], ")"), ")") {
		name, value, _ := strings.Cut(strings.TrimPrefix(note, " ("), ": ")
		if value, err = url.PathUnescape(value); err != nil {
			return Target{}, false
		}
		if name != "" {
			t.Forwarded[name] = []string{value}
		}
	}
	return t, true
}

// Addressed returns a copy of r with the hosts and the scheme of t.
func (t Target) Addressed(r *http.Request) *http.Request {
	out := r.WithContext(r.Context())
	out.Host, out.Header = t.URL.Host, maps.Clone(r.Header)
	delete(out.Header, "X-Forwarded-Host")
	delete(out.Header, "Forwarded")
	maps.Copy(out.Header, t.Forwarded)
	out.Header["X-Forwarded-Proto"] = []string{t.URL.Scheme}
	return out
}
