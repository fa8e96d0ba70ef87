package remote

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/onced/onced"
)

func CheckNodes(urls []string) ([]string, error) {
	if len(urls) == 0 {
		return nil, errors.New("the list of nodes is empty; expected at least one URL such as http://HOST:PORT")
	}
	var nodes []string
	for _, u := range urls {
		node, err := ParseNode(u)
		if err != nil {
			return nil, err
		}
		if slices.Contains(nodes, node) {
			return nil, fmt.Errorf("the node %s is listed twice", node)
		}
		nodes = append(nodes, node)
	}
	return nodes, nil
}

// ParseNodes returns the base URLs in a comma-separated list.
func ParseNodes(list string) ([]string, error) {
	var nodes []string
	for u := range strings.SplitSeq(list, ",") {
		node, err := ParseNode(u)
		if err != nil {
			return nil, err
		}
		nodes = append(nodes, node)
	}
	return nodes, nil
}

// ParseNode returns the base URL of a node without a trailing slash.
func ParseNode(s string) (string, error) {
	node := strings.TrimSuffix(strings.TrimSpace(s), "/")
	u, err := url.Parse(node)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.Hostname() == "" ||
		u.Path != "" || u.RawQuery != "" || u.ForceQuery || u.Fragment != "" || u.User != nil {
		return "", fmt.Errorf("%.80q is not the URL of a node; expected http://HOST:PORT or https://HOST:PORT", s)
	}
	return node, nil
}

// NewTransport returns a transport with a Client's defaults, which several Clients can share. It uses
// HTTP/1.1, so that a broken connection affects only one call. If roots is nil, it uses the system's
// certificate authorities.
func NewTransport(roots *x509.CertPool) *http.Transport {
	http1 := new(http.Protocols)
	http1.SetHTTP1(true)
	return &http.Transport{
		DialContext:            (&net.Dialer{Timeout: 2 * time.Second, KeepAlive: 15 * time.Second}).DialContext,
		Protocols:              http1,
		TLSClientConfig:        &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: roots},
		TLSHandshakeTimeout:    3 * time.Second,
		MaxIdleConnsPerHost:    512,
		IdleConnTimeout:        60 * time.Second, // shorter than a node's
		DisableCompression:     true,
		MaxResponseHeaderBytes: 64 << 10,
	}
}

const readyTimeout = 2 * time.Second

// Ready returns nil if a node of the Client's cluster is ready and accepts the Client's token. With allTenants, the token must also
// allow calls for any tenant. The problem is CodeUnauthenticated or CodeForbidden if a node rejects the
// token, else CodeUnavailable.
func (c *Client) Ready(ctx context.Context, allTenants bool) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	var calls sync.WaitGroup
	defer calls.Wait()
	defer cancel()
	if p := c.bind(ctx); p != nil {
		return p
	}
	results := make(chan *onced.Problem, len(c.nodes))
	for _, node := range c.nodes {
		calls.Go(func() { results <- c.nodeReady(ctx, node, allTenants) })
	}
	var rejected *onced.Problem
	var reasons []string
	for range c.nodes {
		switch p := <-results; {
		case p == nil:
			return nil
		case p.Code == onced.CodeUnavailable:
			reasons = append(reasons, p.Detail)
		default:
			rejected = p
		}
	}
	if rejected != nil {
		return rejected
	}
	return unavailable("no node is ready: %s", strings.Join(reasons, "; "))
}

func (c *Client) nodeReady(ctx context.Context, node string, allTenants bool) *onced.Problem {
	whoami := &request{method: http.MethodGet, path: "/v1/whoami", tenant: c.Tenant}
	if allTenants {
		whoami.tenant = "-" // a tenant to which no token belongs
	}
	for _, r := range []*request{{method: http.MethodGet, path: "/readyz"}, whoami} {
		_, f := c.send(ctx, node, r, readyTimeout, 0, nil)
		// Behind a load balancer, the next try can reach the right cluster.
		for try := 1; f != nil && f.refusal != nil && try < Samples; try++ {
			changed, p := c.rebind(ctx, node, f.refusal)
			if p != nil {
				return p
			}
			if ctx.Err() != nil || !changed && len(c.nodes) > 1 {
				break
			}
			_, f = c.send(ctx, node, r, readyTimeout, 0, nil)
		}
		if f == nil {
			continue
		}
		p := *f.problem
		if !strings.Contains(p.Detail, node) {
			p.Detail = node + ": " + p.Detail
		}
		if p.Code != onced.CodeUnauthenticated && p.Code != onced.CodeForbidden {
			p.Code = onced.CodeUnavailable
		}
		return &p
	}
	return nil
}
