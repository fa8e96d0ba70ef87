package client

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"maps"
	"mime/multipart"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/fingerprint"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/stored"
)

// functionScope ends the scope of the keys from Options.Key. Otherwise, a client of another route could send such a key
// in a header, and block its operation.
const functionScope = "key:function"

// errUnprotected says that a request has no key, and does not need one.
var errUnprotected = errors.New("the request has no key")

// keyFromFunction returns the key that Options.Key finds in the request.
func (o *operation) keyFromFunction(body []byte, mayPass bool) (onced.Key, error) {
	id, err := callWithCopy(o.Key, o.r, body)
	var problem *onced.Problem
	switch {
	case errors.As(err, &problem):
		return "", err
	case err != nil:
		o.Logger.Error("client: a request was refused because Options.Key failed", "error", err)
		return "", onced.Problemf(onced.CodeUnavailable, "the idempotency key could not be determined, so nothing was started")
	case id == "" && mayPass:
		return "", errUnprotected
	case id == "":
		return "", onced.Problemf(onced.CodeKeyRequired, "the request lacks the ID that this service uses as its idempotency key")
	case strings.ContainsRune(id, utf8.RuneError): // Parsers replace all invalid bytes with this character.
		return "", onced.Problemf(onced.CodeKeyInvalid, "the key is not valid Unicode")
	case strings.Trim(id, " \t") != id: // A blank field of a form would be a key that all clients share.
		return "", onced.Problemf(onced.CodeKeyInvalid, "the key is padded with spaces")
	case strings.Contains(id, "[object Object]"):
		return "", onced.Problemf(onced.CodeKeyInvalid, "the key is the text of an object; expected a string or an integer")
	case stored.IsPlaceholder(id):
		return "", onced.Problemf(onced.CodeKeyInvalid, "the key is a placeholder, which all operations would share")
	}
	return stored.PlainID(id), nil
}

// callWithCopy calls an option with a copy of a request, so that it can read the body and parse the form.
func callWithCopy[T any](option func(*http.Request) (T, error), original *http.Request, body []byte) (T, error) {
	r := original.Clone(original.Context())
	r.Body = io.NopCloser(bytes.NewReader(body))
	defer func() {
		if r.MultipartForm != nil && original.MultipartForm == nil {
			_ = r.MultipartForm.RemoveAll() // The server removes only the temporary files of its own request.
		}
	}()
	return option(r)
}

// scopeOf returns the scope of a request's key.
func (m *middleware) scopeOf(r *http.Request) (scope string) {
	if m.Scope != nil {
		scope = m.Scope(r)
	}
	return m.recordScope(scope)
}

// recordScope returns the scope of the records for a result of Options.Scope.
func (m *middleware) recordScope(scope string) string {
	switch {
	case m.Key == nil:
		return scope
	case scope == "":
		return functionScope
	}
	return scope + " " + functionScope
}

var digester = func() *fingerprint.Digester {
	d, err := fingerprint.New(nil, fingerprint.Options{})
	if err != nil {
		panic(err)
	}
	return d
}()

// identify returns the default fingerprint of a request, and its tag. The fingerprint covers the request as the
// middleware receives it. The tag also covers what outer handlers have taken from it: a prefix of the path, and files.
// It ignores the order of different form fields.
func identify(r *http.Request, body []byte) (sum, tag string, err error) {
	consumed := len(body) == 0
	if consumed && r.PostForm != nil { // an outer handler has read the body
		body = []byte(r.PostForm.Encode())
	}
	seen := asReceived(r, body)
	sum = digester.Sum(seen)
	sent, form := sentPath(r), r.MultipartForm
	parsed := consumed && form != nil && len(form.File)+len(form.Value) > 0 // Request.MultipartReader leaves an empty form.
	if sent == seen.Path && !parsed && !fingerprint.HasForm(r.Header) {
		return sum, protect.Tag(sum), nil
	}
	whole := seen
	if whole.Path = sent; !strings.HasSuffix(sent, seen.Path) { // The new path can depend on more, such as the host.
		whole.Path += " " + seen.Path
	}
	if parsed {
		if whole.Body, err = appendFiles(body, form); err != nil {
			return "", "", onced.Problemf(onced.CodeUnavailable, "an uploaded file could not be read, so nothing was started")
		}
		whole.Raw, whole.Header = whole.Body, http.Header{"Content-Type": {"multipart/form-data"}} // Each retry has a new boundary.
	}
	corrected, ok := digester.Corrected(whole)
	if !ok {
		corrected = digester.Sum(whole)
	}
	return sum, protect.Tag(corrected), nil
}

// asReceived returns the parts of a request as the middleware receives them.
func asReceived(r *http.Request, body []byte) fingerprint.Request {
	return fingerprint.Request{
		Method: r.Method, Path: r.URL.EscapedPath(), RawQuery: r.URL.RawQuery, Header: r.Header,
		Body: body, Coding: r.Header.Get("Content-Encoding"), Raw: body,
	}
}

// sentPath returns the escaped path that the client has sent. Handlers such as http.StripPrefix change only r.URL.
func sentPath(r *http.Request) string {
	if sent, err := url.ParseRequestURI(r.RequestURI); err == nil {
		return sent.EscapedPath()
	}
	return r.URL.EscapedPath()
}

// mountedPath returns the escaped path of a request, with the prefix that outer handlers have removed.
func mountedPath(r *http.Request) string {
	path := r.URL.EscapedPath()
	if sent := sentPath(r); strings.HasSuffix(sent, path) {
		return sent
	}
	return path
}

// appendFiles appends a line with the names, the type, and a digest of each file.
func appendFiles(text []byte, form *multipart.Form) ([]byte, error) {
	for _, field := range slices.Sorted(maps.Keys(form.File)) {
		for _, header := range form.File[field] {
			file, err := header.Open()
			if err != nil {
				return nil, err
			}
			digest := sha256.New()
			_, err = io.Copy(digest, file)
			_ = file.Close() // It was only read.
			if err != nil {
				return nil, err
			}
			text = append(text, stored.Sprintf("\n%q %q %q %x", field, header.Filename, header.Header.Get("Content-Type"), digest.Sum(nil))...)
		}
	}
	return text, nil
}

// earlierFingerprint returns the default fingerprint of the first release, which did not cover a form that an outer
// handler had read. See protect.MayBeEarlier.
func earlierFingerprint(r *http.Request, body []byte) string {
	return digester.Sum(asReceived(r, body))
}

// findEarlierTenant selects the tenant in which the first release has stored the request's key, if it has. That release
// used every valid name as the tenant, but onced.TenantOf changes one that ends like a hash. Without this search, a
// retry of such an account would run again.
func (o *operation) findEarlierTenant() error {
	account := o.account
	if o.id.Tenant == account || onced.CheckTenant(account) != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(o.r.Context()), o.CallTimeout)
	defer cancel()
	id := onced.ID{Tenant: account, Scope: o.id.Scope, Key: o.id.Key}
	rec, err := o.keeper.Get(ctx, onced.GetRequest{ID: id})
	if code := onced.CodeOf(err); code == onced.CodeKeyNotFound || code == onced.CodeForbidden { // The token can be for one tenant.
		return nil
	}
	if err == nil && protect.MayBeEarlier(rec) && !rec.Imported { // Later records belong to the account with this hash.
		o.id.Tenant, o.earlierTenant = account, true
	}
	return err
}
