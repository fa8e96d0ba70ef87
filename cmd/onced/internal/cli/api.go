package cli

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
	"github.com/onced/onced/internal/certificate"
	"github.com/onced/onced/internal/disk"
	"github.com/onced/onced/internal/remote"
	"github.com/onced/onced/internal/wire"
)

// The time limits of calls.
const (
	ReadTimeout  = 3 * time.Second
	KeyTimeout   = 15 * time.Second // for a call on a key; longer than a node's request_timeout
	WriteTimeout = 30 * time.Second // for a change of the cluster
)

// ClusterFlags are the flags of all commands that use a running cluster.
type ClusterFlags struct {
	Nodes     string `default:"http://127.0.0.1:8480" placeholder:"URL,..." group:"Connection" help:"API addresses of the nodes, in the order in which they are tried (${default})."`
	ClusterID string `name:"cluster-id" placeholder:"ID" group:"Connection" help:"The cluster's ID, from onced status. With it, the command never uses another cluster, not even a restored one."`
	CA        string `name:"ca" placeholder:"FILE" group:"Connection" help:"CA certificates for https:// nodes, in PEM (the system's)."`
	Token     string `placeholder:"TOKEN" group:"Connection" help:"API token. Set ONCED_TOKEN instead, because other users can see a command's flags."`
	Tenant    string `placeholder:"NAME" group:"Connection" help:"Tenant, if the API token does not determine it."`
	Service   string `env:"-" placeholder:"NAME" group:"Connection" help:"The service whose keys, routes, or tokens you mean, if the cluster has private services."`
	Output    string `enum:"table,json" default:"table" placeholder:"FORMAT" group:"Connection" help:"Format of the output: table or json (${default})."`

	bound   bool   // the cluster is chosen
	named   string // the value of wire.ClusterHeader in each call, or ""
	service string // the value of wire.ServiceHeader in each call, or ""
}

// JSON reports whether the output is JSON.
func (c *ClusterFlags) JSON() bool { return c.Output == "json" }

// connection returns the nodes' base URLs and the certificate authorities.
func (c *ClusterFlags) connection() ([]string, *x509.CertPool, error) {
	nodes, err := remote.ParseNodes(c.Nodes)
	if err != nil {
		return nil, nil, Refuse(fmt.Errorf("--nodes: %w", err))
	}
	roots, err := certificate.Roots(c.CA)
	if err != nil {
		return nil, nil, Refuse(fmt.Errorf("--ca: %w", disk.Explain(err)))
	}
	return nodes, roots, nil
}

// ClientConfig returns the configuration of a client that tries every node once. After WithClient or TryNodes, it is for
// the cluster that they have chosen.
func (c *ClusterFlags) ClientConfig() (remote.Config, error) {
	nodes, roots, err := c.connection()
	return remote.Config{
		Nodes: nodes, ClusterID: c.ClusterID, Token: c.Token, RootCAs: roots, Tenant: c.Tenant, Service: c.service, Rounds: 1, Timeout: KeyTimeout,
	}, err
}

// prepare chooses the cluster and the service.
func (c *ClusterFlags) prepare(a *App) error {
	if err := c.bind(a); err != nil {
		return err
	}
	return c.UseService(a)
}

// WithService is like WithClient, for a command that must act on one service.
func (c *ClusterFlags) WithService(a *App, do func(ctx context.Context, k KeyClient) error) error {
	if err := c.RequireService(a); err != nil {
		return err
	}
	return c.WithClient(a, do)
}

// WithClient calls do with a client of the cluster.
func (c *ClusterFlags) WithClient(a *App, do func(ctx context.Context, k KeyClient) error) error {
	if err := c.prepare(a); err != nil {
		return err
	}
	cfg, err := c.ClientConfig()
	if err != nil {
		return err
	}
	k, err := remote.New(cfg)
	if err != nil {
		return Refuse(err)
	}
	defer k.Close(a.Ctx) // Only reserves leave anything to clean up.
	return a.CallError(do(a.Ctx, KeyClient{k, sync.OnceValue(func() tokenLimits { return c.Limits(a) })}))
}

// CallError returns the error of a call in one line, or says that the call was interrupted.
func (a *App) CallError(err error) error {
	switch {
	case err == nil || errors.As(err, new(refusal)):
		return err
	case a.Ctx.Err() != nil:
		return errors.New("interrupted; a requested change may have been made")
	}
	text := ErrorLine(err)
	if onced.CodeOf(err) == onced.CodeUnauthenticated || HasStatus(err, http.StatusUnauthorized) {
		text += " (set ONCED_TOKEN)"
	}
	return errors.New(text)
}

// NodeAPI calls one node.
type NodeAPI struct {
	URL    string
	flags  *ClusterFlags
	client *http.Client
}

// NodeAPIs returns every node in --nodes.
func (c *ClusterFlags) NodeAPIs() ([]NodeAPI, error) {
	urls, roots, err := c.connection()
	if err != nil {
		return nil, err
	}
	h := &http.Client{
		Transport: remote.NewTransport(roots),
		// A redirect could send the token to another server.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	var nodes []NodeAPI
	for _, url := range urls {
		nodes = append(nodes, NodeAPI{url, c, h})
	}
	return nodes, nil
}

// Other returns the node at url, which is reached in the same way as n, but without the token and the tenant.
func (n NodeAPI) Other(url string) NodeAPI { return NodeAPI{url, &ClusterFlags{}, n.client} }

// finalError is an error that the other nodes would return too.
type finalError struct {
	error
	status int // HTTP status, or 0
}

// Final marks an error after which no other node is tried.
func Final(err error) error { return finalError{error: err} }

// IsFinal reports whether the other nodes would return the error too.
func IsFinal(err error) bool { return errors.As(err, new(finalError)) }

// Open sends a request and returns the response if it has a 2xx status.
func (n NodeAPI) Open(ctx context.Context, method, path string, body any) (*http.Response, error) {
	var content bytes.Buffer
	if body != nil {
		if err := json.NewEncoder(&content).Encode(body); err != nil {
			return nil, err
		}
	}
	request, err := http.NewRequestWithContext(ctx, method, n.URL+path, &content)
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
	if n.flags.service != "" {
		request.Header.Set(wire.ServiceHeader, n.flags.service)
	}
	if n.flags.named != "" {
		request.Header.Set(wire.ClusterHeader, n.flags.named)
	}
	response, err := n.client.Do(request)
	if err != nil || response.StatusCode < 300 {
		return response, disk.Explain(certificate.Explain(err))
	}
	defer response.Body.Close()
	var problem struct{ Code, Detail string }
	err = fmt.Errorf("%s: status %d", n.URL, response.StatusCode)
	if json.NewDecoder(io.LimitReader(response.Body, 1<<20)).Decode(&problem) == nil && problem.Code != "" {
		err = fmt.Errorf("%s: %.100s: %s", n.URL, OneLine(problem.Code), Shorten(OneLine(problem.Detail), MaxPrinted, 0))
	}
	if response.StatusCode < 500 {
		err = finalError{err, response.StatusCode}
	}
	return nil, err
}

// Call sends a request and decodes the JSON response into v, unless v is nil.
func (n NodeAPI) Call(ctx context.Context, method, path string, body, v any) error {
	timeout := WriteTimeout
	if method == http.MethodGet {
		timeout = ReadTimeout
	}
	return n.CallWithin(ctx, timeout, method, path, body, v)
}

// CallWithin is like Call, with the given timeout.
func (n NodeAPI) CallWithin(ctx context.Context, timeout time.Duration, method, path string, body, v any) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	response, err := n.Open(ctx, method, path, body)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if v == nil {
		return nil
	}
	return n.Decode(response, v)
}

// maxNodeResponse is far more than a status or a page of a search can have, in bytes.
const maxNodeResponse = 16 << 20

// Decode decodes the JSON of a response into v.
func (n NodeAPI) Decode(response *http.Response, v any) error {
	body := &io.LimitedReader{R: response.Body, N: maxNodeResponse}
	switch err := json.NewDecoder(body).Decode(v); {
	case err == nil:
		return nil
	case body.N == 0:
		return fmt.Errorf("the response of %s is larger than the limit of %d bytes; check that this is the API of a node", n.URL, maxNodeResponse)
	default:
		return fmt.Errorf("reading the response of %s: %w", n.URL, err)
	}
}

// TryNodes calls do with one node after the other until one succeeds or its error is final.
func (c *ClusterFlags) TryNodes(a *App, do func(NodeAPI) error) error {
	if err := c.prepare(a); err != nil {
		return err
	}
	nodes, err := c.NodeAPIs()
	if err != nil {
		return err
	}
	var errs []error
	for _, node := range nodes {
		err := do(node)
		if err == nil || IsFinal(err) || a.Ctx.Err() != nil {
			return a.CallError(err)
		}
		errs = append(errs, err)
	}
	return fmt.Errorf("no node succeeded: %s", joinErrors(errs))
}

// GetAll reads path from every node at once.
func GetAll[T any](ctx context.Context, nodes []NodeAPI, path string) ([]T, []error) {
	values, errs := make([]T, len(nodes)), make([]error, len(nodes))
	var calls sync.WaitGroup
	for i, node := range nodes {
		calls.Go(func() { errs[i] = node.Call(ctx, http.MethodGet, path, nil, &values[i]) })
	}
	calls.Wait()
	return values, errs
}

// joinErrors returns the errors in one line.
func joinErrors(errs []error) string {
	var texts []string
	for _, err := range errs {
		texts = append(texts, ErrorLine(err))
	}
	return strings.Join(texts, "; ")
}

// HasStatus reports whether a node has refused a call with the HTTP status, which must be below 500.
func HasStatus(err error, status int) bool {
	var final finalError
	return errors.As(err, &final) && final.status == status
}
