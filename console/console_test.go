package console

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/httpapi"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/tokens"
)

// oneNode is an httpapi.Cluster.
type oneNode struct{}

func (oneNode) Status(context.Context) admin.ClusterStatus { return admin.ClusterStatus{NodeID: "n1"} }
func (oneNode) Ready() error                               { return nil }
func (oneNode) Role() string                               { return "leader" }

// newAPI returns the API of a node, and a token for it.
func newAPI(t *testing.T) (api http.Handler, token string) {
	t.Helper()
	token, line, err := tokens.New("acme", tokens.AllRoles, "alice")
	if err != nil {
		t.Fatal(err)
	}
	table, err := tokens.Parse([]byte(line))
	if err != nil {
		t.Fatal(err)
	}
	return httpapi.New(httpapi.Config{
		Keeper: fsmtest.NewKeeper(func() onced.Instant { return 1 }), Cluster: oneNode{}, Authenticator: httpapi.NewTokenAuth(table),
	}), token
}

// TestSession signs in like a browser, uses the API, and signs out.
func TestSession(t *testing.T) {
	api, token := newAPI(t)
	server := httptest.NewServer(New(api))
	defer server.Close()
	jar, err := cookiejar.New(nil)
	if err != nil {
		t.Fatal(err)
	}
	client, page := &http.Client{Jar: jar}, ""
	for _, c := range []struct {
		method, path, body string
		status             int
		want               string // a part of the response
	}{
		{"GET", "/ui/v1/cluster", "", 401, "unauthenticated"},
		{"POST", "/ui/session", `{"token":"onced_wrong"}`, 401, "the token is unknown"},
		{"GET", "/ui/v1/cluster", "", 401, "unauthenticated"},
		{"POST", "/ui/session", `{"token":" "}`, 400, "the body is invalid"},
		{"POST", "/ui/session", `{"token":"` + strings.Repeat("x", maxTokenBody) + `"}`, 400, "the body is invalid"},
		{"POST", "/ui/session", `{"token":" ` + token + `\n"}`, 200, "{"},
		{"GET", "/ui/v1/cluster", "", 200, "n1"},
		{"POST", "/ui/v1/keys/a%2Freserve%20b/reserve?scope=s", `{"fingerprint":"f"}`, 201, `"key":"a/reserve b"`},
		{"GET", `/ui/v1/keys/a%2Freserve%20b?scope=s`, "", 200, `"tenant":"acme"`},
		{"GET", "/v1/cluster", "", 401, "unauthenticated"}, // Only the console uses the cookie.
		{"DELETE", "/ui/session", "", 204, ""},
		{"GET", "/ui/v1/cluster", "", 401, "unauthenticated"},
		{"GET", "/ui/session", "", 405, "expected DELETE, POST"},
	} {
		r, err := http.NewRequest(c.method, server.URL+c.path, strings.NewReader(c.body))
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set(ShareHeader, page)
		response, err := client.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		page = cmp.Or(response.Header.Get(ShareHeader), page)
		body, err := io.ReadAll(response.Body)
		response.Body.Close()
		if err != nil || response.StatusCode != c.status || !strings.Contains(string(body), c.want) {
			t.Errorf("%s %s: status %d, body %.200q, error %v; want %d and %q", c.method, c.path, response.StatusCode, body, err, c.status, c.want)
		}
	}
}

// do sends a request to the console without a connection.
func do(api http.Handler, method, target, body string, headers ...string) *httptest.ResponseRecorder {
	r := httptest.NewRequest(method, target, strings.NewReader(body))
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	if strings.HasPrefix(target, "https:") {
		r.TLS = &tls.ConnectionState{}
	}
	w := httptest.NewRecorder()
	New(api).ServeHTTP(w, r)
	return w
}

func TestCookie(t *testing.T) {
	api, token := newAPI(t)
	body := `{"token":"` + token + `"}`
	for url, want := range map[string]string{
		"http://h:8480/ui/session": "onced_session_8480=", "https://h/ui/session": "onced_session_=",
	} {
		got := do(api, "POST", url, body).Header().Get("Set-Cookie")
		if !strings.HasPrefix(got, want) || !strings.Contains(got, "; Path=/ui/v1/; HttpOnly") || !strings.HasSuffix(got, "; SameSite=Strict") ||
			strings.Contains(got, "; Secure") != strings.HasPrefix(url, "https") {
			t.Errorf("%s: got %s", url, got)
		}
	}
	w := do(api, "POST", "/ui/session", body, "Sec-Fetch-Site", "cross-site")
	if w.Code != http.StatusForbidden || w.Header().Get("Set-Cookie") != "" {
		t.Errorf("another website can sign in: status %d", w.Code)
	}
	cookie, page := split(token)
	if w := do(api, "POST", "/ui/v1/keys/k/reserve", `{}`, "Sec-Fetch-Site", "cross-site", "Cookie", "onced_session_="+cookie, ShareHeader, page); w.Code != http.StatusForbidden {
		t.Errorf("another website can write: status %d", w.Code)
	}
}

// TestAuthorization checks which credentials the API receives.
func TestAuthorization(t *testing.T) {
	echo := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		io.WriteString(w, r.URL.Path+" "+r.Header.Get("Authorization")+r.Header.Get("Cookie"))
	})
	cookie, page := split("onced_a")
	cookie = "onced_session_=" + cookie
	for _, c := range []struct{ path, cookie, page, authorization, want string }{
		{"/ui/v1/x", cookie, page, "", "/v1/x Bearer onced_a"},
		{"/ui/v1/x", cookie, page, "Basic proxy", "/v1/x Bearer onced_a"},
		{"/ui/v1/x", cookie, "", "", "/v1/x "},
		{"/ui/v1/x", cookie, page[1:], "", "/v1/x "},
		{"/ui/v1/x", "", page, "", "/v1/x "},
		{"/ui/v1/x", "", "", "Bearer onced_b", "/v1/x Bearer onced_b"},
		{"/v1/ui/v1/x", "", "", "", "/v1/ui/v1/x "},
	} {
		if got := do(echo, "GET", c.path, "", "Cookie", c.cookie, ShareHeader, c.page, "Authorization", c.authorization).Body.String(); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

func TestFiles(t *testing.T) {
	api, _ := newAPI(t)
	for path, contentType := range map[string]string{
		"/ui/": "text/html; charset=utf-8", "/ui/app.js": "text/javascript; charset=utf-8", "/ui/style.css": "text/css; charset=utf-8",
		"/ui/icon.svg": "image/svg+xml",
	} {
		w := do(api, "GET", path, "")
		h := w.Header()
		if w.Code != http.StatusOK || h.Get("Content-Type") != contentType || h.Get("Content-Security-Policy") != contentPolicy || h.Get("Cache-Control") != "no-cache" {
			t.Errorf("%s: status %d, headers %v", path, w.Code, h)
		}
		if w := do(api, "GET", path, "", "If-None-Match", h.Get("ETag")); w.Code != http.StatusNotModified {
			t.Errorf("%s with its ETag: status %d", path, w.Code)
		}
	}
	for path, status := range map[string]int{"/ui/none": 404, "/ui/static/app.js": 404, "/ui/../v1/cluster": 404, "/ui/v2/keys": 404, "/v1/cluster": 401} {
		if w := do(api, "GET", path, ""); w.Code != status || w.Header().Get("Content-Type") != "application/problem+json" {
			t.Errorf("%s: status %d, %s", path, w.Code, w.Header().Get("Content-Type"))
		}
	}
	for _, path := range []string{"/", "/ui"} {
		if w := do(api, "GET", path, ""); w.Code != http.StatusFound || w.Header().Get("Location") != Path {
			t.Errorf("%s: status %d, location %s", path, w.Code, w.Header().Get("Location"))
		}
	}
	if w := do(api, "POST", "/ui/", ""); w.Code != http.StatusMethodNotAllowed || w.Header().Get("Allow") != "GET, HEAD" {
		t.Errorf("POST /ui/: status %d", w.Code)
	}
}

// TestStream reads the first event of a response that does not end.
func TestStream(t *testing.T) {
	server := httptest.NewServer(New(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		io.WriteString(w, "event: cluster\n")
		if err := http.NewResponseController(w).Flush(); err != nil {
			t.Error(err)
		}
		<-r.Context().Done()
	})))
	defer server.Close()
	response, err := http.Get(server.URL + "/ui/v1/events")
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if line, err := bufio.NewReader(response.Body).ReadString('\n'); line != "event: cluster\n" {
		t.Errorf("got %q, %v", line, err)
	}
}

func TestCopiedTextsAreThoseOfTheNode(t *testing.T) {
	texts := map[string]string{admin.NoRecord: "search.js"}
	for s := range admin.Remedies {
		texts[fmt.Sprintf("%s: '%s',", s, s.Explanation())] = "named.js"
	}
	for text, file := range texts {
		script, err := os.ReadFile("static/" + file)
		if err != nil || !strings.Contains(string(script), text) {
			t.Errorf("%s lacks the text %s: %v", file, text, err)
		}
	}
}
