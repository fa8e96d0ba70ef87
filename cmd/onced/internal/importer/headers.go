package importer

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"unicode/utf8"

	"golang.org/x/net/http/httpguts"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/upstream"
	"github.com/onced/onced/internal/wire"
)

// This file gives an imported response its headers.

// droppedHeaders describe how the first response was sent, or contain credentials. Hop-by-hop headers are dropped too.
var droppedHeaders = []string{"Content-Encoding", "Content-Length", "Date", "Set-Cookie", "WWW-Authenticate"}

var requestHeaders = []string{"Host", "User-Agent", "Authorization", "Proxy-Authorization", "Cookie", "X-Api-Key"}

// newResponse returns a response with the headers in the stored texts. Of two texts with the same header, the first one counts.
func newResponse(status int, body []byte, stored ...[]byte) (*onced.Response, error) {
	if status == http.StatusNoContent {
		body = nil
	}
	var headers []onced.Header
	for _, text := range stored {
		pairs, err := decodeHeaders(text)
		if err != nil {
			return nil, err
		}
		earlier := headers
		for _, pair := range pairs {
			name := http.CanonicalHeaderKey(pair[0])
			switch {
			case !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(pair[1]):
				return nil, fmt.Errorf("the header %.40q has an invalid name or value", name)
			case slices.Contains(requestHeaders, name): // A replay would reveal the request's credentials.
				return nil, errors.New(`"headers" is from a request; leave it out`)
			case name == "Content-Encoding" && !utf8.Valid(body):
				return nil, errors.New("the body is compressed; decompress it, and use onced import jsonl")
			case containsFold(droppedHeaders, name), upstream.IsHopByHop(name), hasHeader(earlier, name):
			default:
				headers = append(headers, onced.Header{Name: name, Value: pair[1]})
			}
		}
	}
	if len(body) > 0 && !hasHeader(headers, "Content-Type") { // Many clients do not parse a body without one.
		headers = append(headers, onced.Header{Name: "Content-Type", Value: contentType(body)})
	}
	return &onced.Response{Status: status, Headers: headers, Body: body}, nil
}

func hasHeader(headers []onced.Header, name string) bool {
	return slices.ContainsFunc(headers, func(h onced.Header) bool { return h.Name == name })
}

func contentType(body []byte) string {
	switch {
	case json.Valid(body):
		return "application/json"
	case utf8.Valid(body):
		return "text/plain; charset=utf-8"
	}
	return "application/octet-stream"
}

// decodeHeaders decodes an object whose members are values or lists of them, or a list of pairs. text can be empty.
func decodeHeaders(text []byte) (pairs [][2]string, _ error) {
	var object map[string]json.RawMessage
	switch {
	case len(text) == 0:
	case len(text) > wire.MaxResponseOverhead:
		return nil, fmt.Errorf(`"headers" has %d bytes; the maximum is %d`, len(text), wire.MaxResponseOverhead)
	case !utf8.Valid(text), json.Unmarshal(text, &object) != nil && json.Unmarshal(text, &pairs) != nil:
		return nil, errors.New(`"headers" is not a JSON object or a list of pairs in UTF-8`)
	}
	for _, name := range slices.Sorted(maps.Keys(object)) {
		var values []json.RawMessage
		if json.Unmarshal(object[name], &values) != nil {
			values = []json.RawMessage{object[name]}
		}
		for _, value := range values {
			pairs = append(pairs, [2]string{name, textOf(value)})
		}
	}
	return pairs, nil
}
