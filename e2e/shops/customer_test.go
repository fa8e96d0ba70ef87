//go:build e2e && linux

package shops

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"strings"
	"testing"

	"golang.org/x/net/html"
)

// customer sends requests like a browser: it keeps cookies and follows redirects. Copies share their cookies.
// A request never fails the test, so any goroutine can send one.
type customer struct {
	base   string // precedes each target that is a path
	ctx    context.Context
	client http.Client
}

func newCustomer(t *testing.T, base string) customer {
	jar, _ := cookiejar.New(nil) // never fails
	// On a reused connection, Go would repeat a GET after a crash.
	return customer{base, t.Context(), http.Client{Jar: jar, Timeout: timeout, Transport: &http.Transport{DisableKeepAlives: true}}}
}

// tab returns a copy of the customer, and a function that abandons its requests, so that their responses are lost.
func (c customer) tab() (tab customer, leave func()) {
	c.ctx, leave = context.WithCancel(c.ctx)
	return c, leave
}

func (c customer) get(target string) page { return c.send(http.MethodGet, target, navigation(), nil) }

// submit posts a form with additional pairs of names and values.
func (c customer) submit(f form, pairs ...string) page {
	values := url.Values{}
	for name, value := range f.hidden {
		values.Set(name, value)
	}
	for i := 0; i < len(pairs); i += 2 {
		values.Set(pairs[i], pairs[i+1])
	}
	header := navigation()
	header.Set("Content-Type", "application/x-www-form-urlencoded")
	return c.send(http.MethodPost, f.action, header, []byte(values.Encode()))
}

// postJSON sends a request as a script does.
func (c customer) postJSON(target string, v any) page {
	body, err := json.Marshal(v)
	if err != nil {
		return page{err: err}
	}
	return c.send(http.MethodPost, target, http.Header{"Content-Type": {"application/json"}}, body)
}

func navigation() http.Header {
	return http.Header{"Accept": {"text/html"}, "Sec-Fetch-Mode": {"navigate"}}
}

func (c customer) send(method, target string, header http.Header, body []byte) page {
	if strings.HasPrefix(target, "/") {
		target = c.base + target
	}
	request, err := http.NewRequestWithContext(c.ctx, method, target, bytes.NewReader(body))
	if err != nil {
		return page{err: err}
	}
	request.Header = header
	response, err := c.client.Do(request)
	if err != nil {
		return page{err: err}
	}
	defer response.Body.Close()
	body, err = io.ReadAll(response.Body)
	return page{response.Request.URL, response.StatusCode, response.Header, string(body), err}
}

// page is the response after all redirects, or the error that prevented it.
type page struct {
	url    *url.URL
	status int
	header http.Header
	body   string
	err    error
}

func (p page) String() string {
	if p.err != nil {
		return p.err.Error()
	}
	return fmt.Sprintf("%d from %s: %.1500s", p.status, p.url, p.text())
}

func (p page) document() *html.Node {
	document, err := html.Parse(strings.NewReader(p.body))
	if err != nil {
		return &html.Node{}
	}
	return document
}

// text returns the words of the page, separated by single spaces.
func (p page) text() string {
	var words []string
	for n := range p.document().Descendants() {
		if n.Type == html.TextNode && n.Parent.Data != "script" && n.Parent.Data != "style" {
			words = append(words, strings.Fields(n.Data)...)
		}
	}
	return strings.Join(words, " ")
}

// shows reports whether the page has arrived and contains the text.
func (p page) shows(text string) bool { return p.err == nil && strings.Contains(p.text(), text) }

// want ends the test unless the page shows the text.
func (p page) want(t *testing.T, text string) page {
	t.Helper()
	if !p.shows(text) {
		t.Fatalf("want %q, got %s", text, p)
	}
	return p
}

// form is an HTML form with the values of its hidden fields.
type form struct {
	action string
	hidden map[string]string
}

// form returns the first form of the page that posts to a URL that contains the given text.
func (p page) form(t *testing.T, action string) form {
	t.Helper()
	must(t, p.err)
	for n := range p.document().Descendants() {
		if n.Data != "form" || !strings.EqualFold(attribute(n, "method"), http.MethodPost) {
			continue
		}
		target, err := p.url.Parse(attribute(n, "action"))
		if err != nil || !strings.Contains(target.String(), action) {
			continue
		}
		f := form{target.String(), map[string]string{}}
		for field := range n.Descendants() {
			if attribute(field, "type") == "hidden" {
				f.hidden[attribute(field, "name")] = attribute(field, "value")
			}
		}
		return f
	}
	t.Fatalf("want a form that posts to %q, got %s", action, p)
	return form{}
}

func attribute(n *html.Node, name string) string {
	for _, a := range n.Attr {
		if a.Key == name {
			return a.Val
		}
	}
	return ""
}
