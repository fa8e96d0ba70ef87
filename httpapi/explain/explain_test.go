package explain

import (
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/onced/onced"
)

func TestEveryCodeIsExplained(t *testing.T) {
	if len(explanations) != len(onced.Codes) {
		t.Errorf("got %d explanations for %d codes", len(explanations), len(onced.Codes))
	}
	for _, info := range onced.Codes {
		e := explanations[info.Code]
		if e.Happened == "" || e.Again == "" || e.Key == "" {
			t.Errorf("the explanation of %s is incomplete", info.Code)
		}
		for accept, want := range map[string]string{"": "text/html", "text/html, text/plain;q=0.5": "text/html", "text/plain": "text/plain"} {
			r := httptest.NewRequest("GET", "/", nil)
			r.Header.Set("Accept", accept)
			w := httptest.NewRecorder()
			if !One(w, r, "/here/", info.Code) {
				t.Fatalf("%s has no page", info.Code)
			}
			body := w.Body.String()
			if !strings.HasPrefix(w.Header().Get("Content-Type"), want) || !strings.Contains(body, string(info.Code)) || strings.Contains(body, "<") != (want == "text/html") {
				t.Errorf("%s with Accept %q: got %v\n%s", info.Code, accept, w.Header(), body)
			}
			if want == "text/plain" && !strings.Contains(body, e.Happened) {
				t.Errorf("the page of %s does not explain what happened:\n%s", info.Code, body)
			}
		}
	}
}

func TestLinks(t *testing.T) {
	r := httptest.NewRequest("GET", "/", nil)
	one, all := httptest.NewRecorder(), httptest.NewRecorder()
	One(one, r, "/here/", onced.CodeUnavailable)
	All(all, r, "/here/")
	for _, want := range []string{`href="/here/unavailable"`, `href="/here/"`} {
		if !strings.Contains(one.Body.String(), want) {
			t.Errorf("the page does not contain %s", want)
		}
	}
	if n := strings.Count(all.Body.String(), `href="/here/`); n != len(onced.Codes) || strings.Count(all.Body.String(), "href=") != n {
		t.Errorf("got %d links, want %d:\n%s", n, len(onced.Codes), all.Body)
	}
}

func TestUnknownCode(t *testing.T) {
	w := httptest.NewRecorder()
	if One(w, httptest.NewRequest("GET", "/", nil), "/here/", "unknown") || w.Body.Len() > 0 {
		t.Fatalf("got a page: %s", w.Body)
	}
}
