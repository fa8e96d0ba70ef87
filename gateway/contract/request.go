package contract

import (
	"net/http"
	"strings"

	"github.com/onced/onced"
)

// ParseKey returns the key in the lines of a header, like [onced.ParseKey]. Even where keys are opaque, a comma must be
// quoted, because a proxy can have joined two keys.
func (c *Contract) ParseKey(lines []string) (onced.Key, error) {
	if c.spacesInKeys && len(lines) == 1 {
		if value := strings.Trim(lines[0], " \t"); !strings.HasPrefix(value, `"`) && !strings.Contains(value, ",") {
			return onced.KeyFromPath(value)
		}
	}
	return onced.ParseKey(lines, c.MaxKeyBytes)
}

// Echoes returns the headers of a request that every response to it repeats, or nil.
func (c *Contract) Echoes(request http.Header) http.Header {
	if !c.EchoesKey && !c.echoesID {
		return nil
	}
	h := http.Header{}
	if _, err := c.ParseKey(request[onced.KeyHeader]); err == nil && c.EchoesKey {
		h[onced.KeyHeader] = request[onced.KeyHeader]
	}
	if lines := request["Request-Id"]; lines != nil && c.echoesID {
		h["Request-Id"] = lines
	}
	return h
}
