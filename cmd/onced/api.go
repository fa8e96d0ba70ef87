package main

import (
	"bytes"
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/internal/certificate"
	"github.com/onced/onced/internal/oserr"
)

const (
	readTimeout  = 3 * time.Second
	keyTimeout   = 15 * time.Second // for a call on a key; longer than a node's request_timeout
	writeTimeout = 30 * time.Second // for a change of the cluster
)

// clusterFlags are the flags of all commands that use a running cluster.
type clusterFlags struct {
	Nodes  string `default:"http://127.0.0.1:8480" placeholder:"URL,..." group:"Connection" help:"API addresses of the nodes, in the order in which they are tried (${default})."`
	CA     string `name:"ca" placeholder:"FILE" group:"Connection" help:"Certificate authorities for https:// nodes, in PEM (the system's)."`
	Token  string `placeholder:"TOKEN" group:"Connection" help:"Token for the API. Set ONCED_TOKEN instead, because other users can see a command's flags."`
	Tenant string `placeholder:"NAME" group:"Connection" help:"Tenant, if the token does not determine it."`
	Output string `enum:"table,json" default:"table" placeholder:"FORMAT" group:"Connection" help:"table or json (${default})."`
}

func (c *clusterFlags) json() bool { return c.Output == "json" }

// connection returns the nodes' base URLs and the certificate authorities.
func (c *clusterFlags) connection() ([]string, *x509.CertPool, error) {
	nodes, err := client.ParseNodes(c.Nodes)
	if err != nil {
		return nil, nil, refusal{fmt.Errorf("--nodes: %w", err)}
	}
	roots, err := certificate.Roots(c.CA)
	if err != nil {
		return nil, nil, refusal{fmt.Errorf("--ca: %w", oserr.Explain(err))}
	}
	return nodes, roots, nil
}

// clientConfig returns the configuration of a client that tries every node once.
func (c *clusterFlags) clientConfig() (client.Config, error) {
	nodes, roots, err := c.connection()
	return client.Config{Nodes: nodes, Token: c.Token, RootCAs: roots, Tenant: c.Tenant, Rounds: 1, Timeout: keyTimeout}, err
}

// withClient calls do with a client of the cluster.
func (c *clusterFlags) withClient(a *app, do func(ctx context.Context, k keyClient) error) error {
	if err := c.dropStrays(a); err != nil {
		return err
	}
	cfg, err := c.clientConfig()
	if err != nil {
		return err
	}
	k, err := client.New(cfg)
	if err != nil {
		return refusal{err}
	}
	defer k.Close(a.ctx) // Only reserves leave anything to clean up.
	return a.callError(do(a.ctx, keyClient{k, sync.OnceValue(func() tokenLimits { return c.limits(a) })}))
}

// callError returns the error of a call in one line, or says that the call was interrupted.
func (a *app) callError(err error) error {
	switch {
	case err == nil || errors.As(err, new(refusal)):
		return err
	case a.ctx.Err() != nil:
		return errors.New("interrupted; a requested change may have been made")
	}
	text := errorLine(err)
	if final := (finalError{}); onced.CodeOf(err) == onced.CodeUnauthenticated || errors.As(err, &final) && final.status == http.StatusUnauthorized {
		text += " (set ONCED_TOKEN)"
	}
	return errors.New(text)
}

// nodeAPI calls one node.
type nodeAPI struct {
	url    string
	flags  *clusterFlags
	client *http.Client
}

// nodes returns every node in --nodes.
func (c *clusterFlags) nodes() ([]nodeAPI, error) {
	urls, roots, err := c.connection()
	if err != nil {
		return nil, err
	}
	h := &http.Client{
		Transport: client.NewTransport(roots),
		// A redirect could send the token to another server.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	var nodes []nodeAPI
	for _, url := range urls {
		nodes = append(nodes, nodeAPI{url, c, h})
	}
	return nodes, nil
}

// finalError is an error that the other nodes would return too.
type finalError struct {
	error
	status int // HTTP status, or 0
}

// open sends a request and returns the response if it has a 2xx status.
func (n nodeAPI) open(ctx context.Context, method, path string, body any) (*http.Response, error) {
	var content bytes.Buffer
	if body != nil {
		if err := json.NewEncoder(&content).Encode(body); err != nil {
			return nil, err
		}
	}
	request, err := http.NewRequestWithContext(ctx, method, n.url+path, &content)
	if err != nil {
		return nil, err
	}
	if body != nil {
		request.Header.Set("Content-Type", "application/json")
	}
	if n.flags.Token != "" {
		request.Header.Set("Authorization", "Bearer "+n.flags.Token)
	}
	if n.flags.Tenant != "" {
		request.Header.Set("Onced-Tenant", n.flags.Tenant)
	}
	response, err := n.client.Do(request)
	if err != nil || response.StatusCode < 300 {
		return response, oserr.Explain(err)
	}
	defer response.Body.Close()
	var problem struct{ Code, Detail string }
	err = fmt.Errorf("%s: status %d", n.url, response.StatusCode)
	if json.NewDecoder(io.LimitReader(response.Body, 1<<20)).Decode(&problem) == nil && problem.Code != "" {
		err = fmt.Errorf("%s: %.100s: %s", n.url, oneLine(problem.Code), shorten(oneLine(problem.Detail), maxPrinted, 0))
	}
	if response.StatusCode < 500 {
		err = finalError{err, response.StatusCode}
	}
	return nil, err
}

// call sends a request and decodes the JSON response into v, unless v is nil.
func (n nodeAPI) call(ctx context.Context, method, path string, body, v any) error {
	timeout := writeTimeout
	if method == http.MethodGet {
		timeout = readTimeout
	}
	return n.callWithin(ctx, timeout, method, path, body, v)
}

// callWithin is like call, with the given timeout.
func (n nodeAPI) callWithin(ctx context.Context, timeout time.Duration, method, path string, body, v any) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	response, err := n.open(ctx, method, path, body)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if v == nil {
		return nil
	}
	return n.decode(response, v)
}

// maxNodeResponse is far more than a status or a page of a search can have, in bytes.
const maxNodeResponse = 16 << 20

// decode decodes the JSON of a response into v.
func (n nodeAPI) decode(response *http.Response, v any) error {
	body := &io.LimitedReader{R: response.Body, N: maxNodeResponse}
	switch err := json.NewDecoder(body).Decode(v); {
	case err == nil:
		return nil
	case body.N == 0:
		return fmt.Errorf("the response of %s is larger than the limit of %d bytes; check that this is the API of a node", n.url, maxNodeResponse)
	default:
		return fmt.Errorf("reading the response of %s: %w", n.url, err)
	}
}

// tryNodes calls do with one node after the other until one succeeds or returns a finalError.
func (c *clusterFlags) tryNodes(a *app, do func(nodeAPI) error) error {
	if err := c.dropStrays(a); err != nil {
		return err
	}
	nodes, err := c.nodes()
	if err != nil {
		return err
	}
	var errs []error
	for _, node := range nodes {
		err := do(node)
		if err == nil || errors.As(err, new(finalError)) || a.ctx.Err() != nil {
			return a.callError(err)
		}
		errs = append(errs, err)
	}
	return fmt.Errorf("no node succeeded: %s", joinErrors(errs))
}

// getAll reads path from every node at once.
func getAll[T any](ctx context.Context, nodes []nodeAPI, path string) ([]T, []error) {
	values, errs := make([]T, len(nodes)), make([]error, len(nodes))
	var calls sync.WaitGroup
	for i, node := range nodes {
		calls.Go(func() { errs[i] = node.call(ctx, http.MethodGet, path, nil, &values[i]) })
	}
	calls.Wait()
	return values, errs
}

// joinErrors returns the errors in one line.
func joinErrors(errs []error) string {
	var texts []string
	for _, err := range errs {
		texts = append(texts, errorLine(err))
	}
	return strings.Join(texts, "; ")
}
