package client

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"strings"
	"unicode/utf8"

	"github.com/onced/onced"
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
