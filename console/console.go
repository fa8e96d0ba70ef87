// Package console serves the web console of a node: static files in /ui/ that use only the public HTTP API.
//
//	POST   /ui/session  signs in with {"token": "…"}, and returns the caller
//	DELETE /ui/session  signs out
//	*      /ui/v1/…     calls /v1/… of the API
//
// A session splits the token into two shares, so that neither a script nor another server can steal it. The token is the
// XOR of both. One share is in a cookie, which scripts cannot read, but which browsers also send to other ports of the
// same host. The pages keep the other one, and send it in the header [ShareHeader].
package console

import (
	"cmp"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"embed"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/logs"
	"github.com/onced/onced/internal/wire"
)

// Path is the path of the console.
const Path = "/ui/"

const (
	sessionPath = Path + "session"
	apiPath     = Path + "v1/"
	callerPath  = "/v1/whoami" // fails if the token is invalid

	// ShareHeader contains the page's share of the token. The response of a sign-in and the calls of the pages have it.
	ShareHeader = "Onced-Session"

	maxTokenBody = 4 << 10
)

//go:embed static
var static embed.FS

// contentPolicy allows only the console's own files, and prevents scripts from turning text into markup.
const contentPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"

type console struct {
	api     http.Handler
	proxy   http.Handler // api, below /ui
	browser *http.CrossOriginProtection
	files   map[string]file // by path
}

type file struct{ content, etag string }

// New returns a handler that serves the console below /ui/ and everything else with api.
func New(api http.Handler) http.Handler {
	return &console{api, http.StripPrefix(strings.TrimSuffix(Path, "/"), api), http.NewCrossOriginProtection(), readFiles()}
}

func readFiles() map[string]file {
	files := map[string]file{}
	entries, err := static.ReadDir("static")
	if err != nil {
		panic(err) // The files are part of the binary.
	}
	for _, entry := range entries {
		content, err := static.ReadFile("static/" + entry.Name())
		if err != nil {
			panic(err)
		}
		files[Path+entry.Name()] = file{string(content), fmt.Sprintf(`"%x"`, sha256.Sum256(content))}
	}
	files[Path] = files[Path+"index.html"]
	return files
}

// ServeHTTP implements http.Handler.
func (c *console) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch path := cmp.Or(r.URL.RawPath, r.URL.Path); { // as sent, because a key can contain an encoded slash
	case path == "/" || path == strings.TrimSuffix(Path, "/"):
		if allow(w, r, http.MethodGet, http.MethodHead) {
			http.Redirect(w, r, Path, http.StatusFound)
		}
	case !strings.HasPrefix(path, Path):
		c.api.ServeHTTP(w, r)
	case strings.HasPrefix(path, apiPath):
		c.proxy.ServeHTTP(w, withToken(r, tokenOf(r), logs.ConsolePage))
	case path == sessionPath:
		c.session(w, r)
	default:
		c.file(w, r, path)
	}
}

// tokenOf returns the token of a session, or "" if there is no session.
func tokenOf(r *http.Request) string {
	cookie, err := r.Cookie(cookieName(r))
	if err != nil {
		return ""
	}
	share, err := base64.RawURLEncoding.DecodeString(cookie.Value)
	other, otherErr := base64.RawURLEncoding.DecodeString(r.Header.Get(ShareHeader))
	if err != nil || otherErr != nil || len(share) != len(other) {
		return ""
	}
	subtle.XORBytes(share, share, other)
	return string(share)
}

// split returns two shares of a token. Each of them alone is random.
func split(token string) (cookie, page string) {
	share, other := make([]byte, len(token)), make([]byte, len(token))
	_, _ = rand.Read(share) // It never fails.
	subtle.XORBytes(other, share, []byte(token))
	return base64.RawURLEncoding.EncodeToString(share), base64.RawURLEncoding.EncodeToString(other)
}

// cookieName returns the name of the session's cookie. It contains the port, so that a browser can use the consoles of
// several nodes on one machine.
func cookieName(r *http.Request) string { return "onced_session_" + (&url.URL{Host: r.Host}).Port() }

// withToken returns a copy of the request with the given token. The token replaces the Authorization header, in which
// browsers send the password for a proxy in front of the node. Without a token, the header stays unchanged.
func withToken(r *http.Request, token string, kind logs.ConsoleCall) *http.Request {
	r = r.Clone(logs.WithConsoleCall(r.Context(), kind))
	r.Header.Del("Cookie")
	if token != "" {
		r.Header.Set("Authorization", "Bearer "+token)
	}
	return r
}

// file sends a static file. Browsers check each time whether it has changed, so that they never mix files of two
// releases.
func (c *console) file(w http.ResponseWriter, r *http.Request, path string) {
	f, ok := c.files[path]
	if !ok {
		fail(w, http.StatusNotFound, "the path %.200q does not exist", path)
		return
	}
	if !allow(w, r, http.MethodGet, http.MethodHead) {
		return
	}
	h := w.Header()
	h.Set("Content-Security-Policy", contentPolicy)
	h.Set("Cross-Origin-Opener-Policy", "same-origin")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Cache-Control", "no-cache")
	h.Set("ETag", f.etag)
	http.ServeContent(w, r, cmp.Or(strings.TrimPrefix(path, Path), "index.html"), time.Time{}, strings.NewReader(f.content))
}

// session signs in or out.
func (c *console) session(w http.ResponseWriter, r *http.Request) {
	if !allow(w, r, http.MethodDelete, http.MethodPost) {
		return
	}
	if c.browser.Check(r) != nil {
		wire.WriteProblem(w, onced.Problemf(onced.CodeForbidden, "cross-origin requests from browsers are not allowed"), 0)
		return
	}
	if r.Method == http.MethodDelete {
		http.SetCookie(w, newCookie(r, ""))
		w.WriteHeader(http.StatusNoContent)
		return
	}
	var body struct{ Token string }
	err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxTokenBody)).Decode(&body)
	token := strings.TrimSpace(body.Token)
	if err != nil || token == "" {
		fail(w, 0, `the body is invalid; expected {"token": "TOKEN"}`)
		return
	}
	call := withToken(r, token, logs.ConsoleSignIn)
	call.Method, call.Body, call.ContentLength = http.MethodGet, http.NoBody, 0
	call.URL = &url.URL{Path: callerPath}
	cookie, page := split(token)
	c.api.ServeHTTP(&signIn{w, newCookie(r, cookie), page}, call)
}

// signIn is the ResponseWriter for the call that checks a token. If the token is valid, it adds the shares to the
// response.
type signIn struct {
	http.ResponseWriter
	cookie *http.Cookie
	page   string
}

// WriteHeader implements http.ResponseWriter.
func (s *signIn) WriteHeader(status int) {
	if status == http.StatusOK {
		http.SetCookie(s, s.cookie)
		s.Header().Set(ShareHeader, s.page)
	}
	s.ResponseWriter.WriteHeader(status)
}

// newCookie returns the cookie with a share, or one that removes it if share is "". It expires when
// the browser closes.
func newCookie(r *http.Request, share string) *http.Cookie {
	cookie := &http.Cookie{
		Name: cookieName(r), Value: share, Path: apiPath, Secure: r.TLS != nil, HttpOnly: true, SameSite: http.SameSiteStrictMode,
	}
	if share == "" {
		cookie.MaxAge = -1
	}
	return cookie
}

// allow reports whether the request has one of the methods, and otherwise responds with an error.
func allow(w http.ResponseWriter, r *http.Request, methods ...string) bool {
	if slices.Contains(methods, r.Method) {
		return true
	}
	allowed := strings.Join(methods, ", ")
	w.Header().Set("Allow", allowed)
	fail(w, http.StatusMethodNotAllowed, "the method %.20q is not allowed for %.200q; expected %s", r.Method, r.URL.Path, allowed)
	return false
}

// fail responds with an invalid_request problem. The status 0 stands for the default status of the problem.
func fail(w http.ResponseWriter, status int, format string, args ...any) {
	wire.WriteProblem(w, onced.Problemf(onced.CodeInvalidRequest, format, args...), status)
}
