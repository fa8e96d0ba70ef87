package jwks

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"regexp"

	"github.com/go-jose/go-jose/v4"

	"github.com/onced/onced/internal/usertext"
)

const (
	maxResponse  = 1 << 20 // bytes, after decompression
	maxRedirects = 5
)

var scheme = regexp.MustCompile(`^[A-Za-z]{2,}://`)

// IsURL reports whether a setting names a URL instead of a file.
func IsURL(setting string) bool { return scheme.MatchString(setting) }

// checkURL returns the part of a URL that can be logged. It fails unless the network cannot replace the keys.
func checkURL(address string) (name string, err error) {
	u, err := url.Parse(address)
	if err != nil || u.Hostname() == "" {
		return "", errors.New("invalid URL: expected one such as https://id.example.com/.well-known/jwks.json")
	}
	name = u.Scheme + "://" + u.Host + u.EscapedPath()
	loopback := u.Hostname() == "localhost" || net.ParseIP(u.Hostname()).IsLoopback()
	if u.Scheme != "https" && (u.Scheme != "http" || !loopback) {
		return "", fmt.Errorf("%.200q: expected https, or http on loopback, because anyone who can replace the keys can read all stored responses", name)
	}
	return name, nil
}

// client implements httprc.HTTPClient.
type client struct{ http http.Client }

func newClient() *client {
	return &client{http.Client{
		// Fetches are rare, and an idle connection would outlive a reload.
		Transport: &http.Transport{Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true, MaxResponseHeaderBytes: maxResponse},
		CheckRedirect: func(next *http.Request, via []*http.Request) error {
			if len(via) > maxRedirects {
				return errors.New("too many redirects")
			}
			if next.URL.Scheme != via[0].URL.Scheme && next.URL.Scheme != "https" {
				return errors.New("the provider redirects to a URL without https")
			}
			_, err := checkURL(next.URL.String())
			return err
		},
	}}
}

// Do returns only a response with status 200.
func (c *client) Do(r *http.Request) (*http.Response, error) {
	r.Header.Set("User-Agent", "onced") // Some firewalls refuse the default of net/http.
	resp, err := c.http.Do(r)
	if err != nil {
		return nil, fetchError{errors.Unwrap(err)} // without the URL
	}
	if resp.StatusCode != http.StatusOK {
		resp.Body.Close()
		return nil, fetchError{fmt.Errorf("the provider responded with status %d", resp.StatusCode)}
	}
	return resp, nil
}

// readResponse returns the keys that replace the known ones. It skips invalid keys (RFC 7517 §5), so that they cannot stop
// the rotation. An empty set is no error, because the provider has then removed all keys.
func readResponse(_ context.Context, resp *http.Response) (keys []jose.JSONWebKey, err error) {
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxResponse+1))
	if len(body) > maxResponse {
		err = fmt.Errorf("the response is larger than the limit of %d bytes", maxResponse)
	}
	if err == nil {
		body, err = usertext.Decode(body)
	}
	if err == nil {
		keys, err = parse(body)
	}
	if len(keys) == 0 && !errors.Is(err, errEmptyJWKS) {
		return nil, fetchError{err}
	}
	return keys, nil
}

// fetchError marks the cause of a failure among the texts that httprc adds.
type fetchError struct{ error }

func causeOf(err error) error {
	if e, ok := errors.AsType[fetchError](err); ok {
		return e.error
	}
	return err
}
