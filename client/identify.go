package client

import (
	"crypto/sha256"
	"io"
	"maps"
	"mime/multipart"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/fingerprint"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/stored"
)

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
