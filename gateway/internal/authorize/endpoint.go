package authorize

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"strings"
)

// Endpoint is where a service says who a caller is. The zero value means none. Endpoints can be compared with ==.
type Endpoint struct {
	grpc        bool
	path, query string // as they are sent
}

var grpcMethod = regexp.MustCompile(`^/[A-Za-z_][\w.]*/[A-Za-z_]\w*$`)

// ParseEndpoint parses "GET /path?query" or "GRPC /package.Service/Method".
func ParseEndpoint(text string) (Endpoint, error) {
	method, target, _ := strings.Cut(text, " ")
	u, err := url.ParseRequestURI(target)
	switch {
	case method == "GRPC" && grpcMethod.MatchString(target):
		return Endpoint{grpc: true, path: target}, nil
	case method == "GRPC":
		err = errors.New(`expected a method such as "GRPC /shop.Accounts/WhoAmI"`)
	case !strings.HasPrefix(target, "/") || strings.HasPrefix(target, "//"):
		err = errors.New(`expected a path at the upstream, such as "GET /whoami"`)
	case method != http.MethodGet:
		err = errors.New("the method must be GET or GRPC")
	case strings.ContainsAny(target, "{}"):
		err = errors.New("it cannot have variables, because it asks who the caller is, whatever the request")
	case err != nil || strings.ContainsFunc(target, func(c rune) bool { return c <= ' ' || c > '~' || c == '#' || c == '\\' }):
		err = errors.New(`spaces, "%", "#", "\", and characters that are not printable ASCII must be percent-encoded`)
	default:
		return Endpoint{path: u.EscapedPath(), query: u.RawQuery}, nil
	}
	return Endpoint{}, fmt.Errorf("invalid value %.200q: %w", text, err)
}

// IsZero reports whether there is no endpoint.
func (e Endpoint) IsZero() bool { return e == Endpoint{} }

// IsGRPC reports whether the endpoint is a gRPC method.
func (e Endpoint) IsGRPC() bool { return e.grpc }

// String returns the endpoint in canonical form, or "" for the zero value.
func (e Endpoint) String() string {
	switch {
	case e.IsZero():
		return ""
	case e.grpc:
		return "GRPC " + e.path
	case e.query != "":
		return "GET " + e.path + "?" + e.query
	}
	return "GET " + e.path
}

func (e Endpoint) at(upstream *url.URL) *url.URL {
	path, _ := url.PathUnescape(e.path) // It is valid.
	return &url.URL{Scheme: upstream.Scheme, Host: upstream.Host, Path: path, RawPath: e.path, RawQuery: e.query}
}
