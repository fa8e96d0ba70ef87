package outbound

import (
	"maps"
	"net/http"
	"net/textproto"
	"slices"
	"strings"

	"golang.org/x/net/http/httpguts"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/contract"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/gateway/upstream"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/wire"
)

// The headers that the gateway sends to the upstream (docs/gateway.md#requests-to-your-service).
const (
	AttemptHeader = "Onced-Attempt"
	TokenHeader   = "Onced-Token"
)

// TrailerPrefix marks the trailers of a gRPC response among its headers, in memory and in the record. The responder
// sends them as trailers. An earlier release replays them as headers, so its clients get no status, which is an error.
const TrailerPrefix = "Onced-Trailer-"

// SetGatewayHeaders prepares the headers of a request for the upstream. It removes headers that
// only the gateway may send, and those that an upstream could mistake for the key or the account:
// CGI-like upstreams cannot tell an underscore from a dash. Then it adds the headers that describe
// the client's request.
func SetGatewayHeaders(s *routes.Settings, h http.Header, in *http.Request) {
	for name := range h {
		switch dashed := textproto.CanonicalMIMEHeaderKey(strings.ReplaceAll(name, "_", "-")); dashed {
		case AttemptHeader, TokenHeader, wire.PaysHeader, protect.OutcomeHeader:
			delete(h, name)
		case onced.KeyHeader, s.Account.Header:
			if name != dashed {
				delete(h, name)
			}
		}
	}
	upstream.SetForwarded(h, in)
	if len(in.Header[RequestIDHeader]) == 0 { // the upstream may understand an ID that is not valid here
		h[RequestIDHeader] = []string{RequestIDOf(in)}
	}
}

// retryHeaders contains the prefixes of the request headers that control the retries of Envoy and Linkerd.
var retryHeaders = []string{
	"X-Envoy-Retry-", "X-Envoy-Retriable-", "X-Envoy-Max-Retries", "X-Envoy-Hedge-", "X-Envoy-Upstream-Rq-Per-Try-", "L5d-Retry-",
}

// asksForRetries reports whether a header can make a proxy behind the gateway send a request again. The values 0 and
// false turn retries off, so a setup may depend on them.
func asksForRetries(name string, values []string) bool {
	return slices.ContainsFunc(retryHeaders, func(prefix string) bool { return strings.HasPrefix(name, prefix) }) &&
		slices.ContainsFunc(values, func(value string) bool { return value != "0" && value != "false" })
}

// ClientHeader returns the headers of an upstream's response that the client receives.
func ClientHeader(h http.Header) http.Header {
	out := upstream.EndToEnd(h)
	for _, name := range []string{contract.ReplayedHeader, contract.ExpiresHeader, protect.OutcomeHeader} {
		delete(out, name)
	}
	return out
}

// StoredHeader returns the headers that are stored for a replay, sorted by name.
func StoredHeader(p *routes.Policy, h http.Header) []onced.Header {
	var lines []onced.Header
	for _, name := range slices.Sorted(maps.Keys(h)) {
		for _, value := range h[name] {
			if plain := strings.TrimPrefix(name, TrailerPrefix); p.Replays(plain) && !p.SetsAccount(plain, value) {
				lines = append(lines, onced.Header{Name: name, Value: value})
			}
		}
	}
	return lines
}

// ReplayedHeader returns the headers of a replay. It filters them again, because a caller other
// than the gateway may have stored the response.
func ReplayedHeader(p *routes.Policy, lines []onced.Header) http.Header {
	h := make(http.Header, len(lines))
	for _, l := range lines {
		if httpguts.ValidHeaderFieldName(l.Name) {
			h.Add(l.Name, l.Value)
		}
	}
	h = ClientHeader(h)
	maps.DeleteFunc(h, func(name string, _ []string) bool { return !p.Replays(name) })
	return h
}
