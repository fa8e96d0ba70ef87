package outbound

import (
	"bytes"
	"context"
	"io"
	"maps"
	"net/http"
	"net/url"
	"strconv"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/grpcwire"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/gateway/upstream"
	"github.com/onced/onced/internal/wire"
)

// Attempt is one attempt of an operation.
type Attempt struct {
	Key    onced.Key // "" if the service gets none
	Token  onced.Token
	Number uint32
	Body   []byte // as the client sent it; nil for a lookup
	Pays   string // the name of the payment; "" if the gateway holds no order
}

// Request returns the client's request as the upstream receives it.
func Request(ctx context.Context, s *routes.Settings, in *http.Request, a Attempt) *http.Request {
	out := (&http.Request{
		Method: in.Method, URL: URL(s.Upstream, in.URL), Host: in.Host, ContentLength: int64(len(a.Body)),
		Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1,
		Header: upstream.EndToEnd(in.Header, s.Account.Header),
	}).WithContext(ctx)
	SetGatewayHeaders(s, out.Header, in)
	delete(out.Header, "Expect")
	maps.DeleteFunc(out.Header, asksForRetries)
	if a.Key != "" {
		out.Header[onced.KeyHeader] = []string{string(a.Key)} // without quotes, so that a service finds the {key} of a lookup
	}
	out.Header[AttemptHeader] = []string{strconv.FormatUint(uint64(a.Number), 10)}
	out.Header[TokenHeader] = []string{strconv.FormatUint(uint64(a.Token), 10)}
	if a.Pays != "" {
		out.Header[wire.PaysHeader] = []string{a.Pays}
	}
	if out.Header["User-Agent"] == nil {
		out.Header["User-Agent"] = []string{""} // without this, net/http adds its own
	}
	if len(a.Body) > 0 && grpcwire.Is(out.Header) { // a lookup has no body
		out.Header = callHeader(out.Header)
	}
	if len(a.Body) > 0 {
		out.Body = io.NopCloser(bytes.NewReader(a.Body)) // without GetBody, net/http cannot send it again
	}
	return out
}

// URL returns the URL of a request at the upstream, with the path and the query as sent.
func URL(upstream, in *url.URL) *url.URL {
	return &url.URL{
		Scheme: upstream.Scheme, Host: upstream.Host, Path: in.Path, RawPath: in.RawPath, RawQuery: in.RawQuery, ForceQuery: in.ForceQuery,
	}
}

// callHeader returns the headers of a gRPC call as the upstream receives them. It can modify h.
func callHeader(h http.Header) http.Header {
	if h[PreferHeader] != nil {
		h = WithoutAsync(h)
	}
	h["Te"] = []string{"trailers"}
	delete(h, grpcwire.TimeoutHeader) // the service would cancel the operation halfway; the route's timeout applies instead
	return h
}
