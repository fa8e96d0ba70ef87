package errorpage_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/errorpage"
)

func TestOnlyNavigationsWantPages(t *testing.T) {
	const chrome = "text/html,application/xhtml+xml,application/xml;q=0.9,image/avif,image/webp,image/apng,*/*;q=0.8"
	for _, c := range []struct {
		client, mode, accept string
		want                 bool
	}{
		{"Chrome over HTTPS", "navigate", chrome, true},
		{"Chrome over HTTP", "", chrome, true},
		{"Firefox and Safari over HTTP", "", "text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8", true},
		{"fetch that asks for HTML", "cors", chrome, false},
		{"fetch over HTTP, and curl", "", "*/*", false},
		{"Turbo over HTTP", "", "text/html, application/xhtml+xml", false},
		{"jQuery over HTTP", "", "text/html, */*; q=0.01", false},
		{"HttpURLConnection", "", "text/html, image/gif, image/jpeg, *; q=.2, */*; q=.2", false},
		{"Go", "", "", false},
	} {
		if got := errorpage.Wanted(http.Header{"Sec-Fetch-Mode": {c.mode}, "Accept": {c.accept}}); got != c.want {
			t.Errorf("%s: got %t, want %t", c.client, got, c.want)
		}
	}
}

func TestNoPageInvitesASecondOrder(t *testing.T) {
	for _, info := range onced.Codes {
		for _, advice := range []onced.Advice{"", onced.RetryStop} {
			p := &onced.Problem{Code: info.Code, Retry: advice, Detail: "nothing was started"}
			text, _, _ := strings.Cut(string(errorpage.Render(http.Header{}, &http.Request{}, p, "")), "<footer>")
			warns := strings.Contains(text, "Do not start over") || strings.Contains(text, "check whether it went through")
			reloads := strings.Contains(text, "reload this page")
			if !warns || strings.Contains(text, "nothing") || reloads != (p.Advice() == onced.RetrySameKey) {
				t.Errorf("%s with the advice %s:\n%s", p.Code, p.Advice(), text)
			}
		}
	}
}

func TestTextsOfClientsStayText(t *testing.T) {
	h := http.Header{"Content-Type": {"application/problem+json"}}
	page := string(errorpage.Render(h, &http.Request{}, &onced.Problem{Code: "<i>", Detail: `<script>"%s"&`}, "<b>"))
	for _, want := range []string{"<code>&lt;i&gt;</code>: &lt;script&gt;&#34;%s&#34;&amp;", "Request ID: &lt;b&gt;"} {
		if !strings.Contains(page, want) {
			t.Errorf("the page lacks %s:\n%s", want, page)
		}
	}
	if got := h.Get("Content-Type"); got != "text/html; charset=utf-8" || len(h) != 1 {
		t.Errorf("the headers are %v", h)
	}
}
