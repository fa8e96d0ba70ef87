package outbound

import (
	"net/http"
	"strings"
)

// PreferHeader is the header with the preferences of a client (RFC 7240).
const PreferHeader = "Prefer"

// Preferences returns the elements of all Prefer headers.
func Preferences(h http.Header) []string {
	var items []string
	for _, line := range h[PreferHeader] {
		quoted, start := false, 0
		for i := 0; i < len(line); i++ {
			switch {
			case quoted && line[i] == '\\':
				i++
			case line[i] == '"':
				quoted = !quoted
			case line[i] == ',' && !quoted:
				items = append(items, line[start:i])
				start = i + 1
			}
		}
		items = append(items, line[start:])
	}
	return items
}

// ParsePreference returns the name of a preference in lower case, and its value.
func ParsePreference(item string) (name, value string) {
	item, _, _ = strings.Cut(item, ";") // parameters
	name, value, _ = strings.Cut(item, "=")
	return strings.ToLower(strings.TrimSpace(name)), strings.Trim(strings.TrimSpace(value), `"`)
}

// WithoutAsync returns the headers without the preferences that the gateway applies. The upstream must
// not respond with 202, because its response determines the outcome.
func WithoutAsync(h http.Header) http.Header {
	out := h.Clone()
	delete(out, PreferHeader)
	for _, item := range Preferences(h) {
		if name, _ := ParsePreference(item); name != "respond-async" && name != "wait" {
			out.Add(PreferHeader, strings.TrimSpace(item))
		}
	}
	return out
}
