package vectors_test

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
)

// refuse passes a request to a middleware whose key function returns id and err, and whose Keeper refuses it.
func refuse(r *http.Request, id string, err error) (reserve onced.ReserveRequest, w *httptest.ResponseRecorder) {
	keeper := reserveFunc{reserve: func(r onced.ReserveRequest) (onced.ReserveResult, error) {
		reserve = r
		return onced.ReserveResult{}, onced.Problemf(onced.CodeRateLimited, "")
	}}
	options := client.Options{Account: client.SingleAccount("acme"), Key: func(*http.Request) (string, error) { return id, err }}
	w = httptest.NewRecorder()
	client.Middleware(keeper, options)(http.NotFoundHandler()).ServeHTTP(w, r)
	return reserve, w
}

func TestIDs(t *testing.T) {
	run(t, read(t, "ids.json").Cases, func(t *testing.T, c struct{ Name, ID, Key, Code string }) {
		reserve, w := refuse(httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/", nil), c.ID, nil)
		if string(reserve.ID.Key) != c.Key || !strings.Contains(w.Body.String(), c.Code) {
			t.Errorf("got the key %q and the response %s", reserve.ID.Key, w.Body)
		}
	})
}

func TestForms(t *testing.T) {
	run(t, read(t, "forms.json").Cases, func(t *testing.T, c struct{ Name, Type, Body, Fingerprint, Tag string }) {
		r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/", strings.NewReader(c.Body))
		r.Header.Set("Content-Type", c.Type)
		if got, _ := refuse(r, "k", nil); got.Fingerprint != c.Fingerprint || got.OwnerSuffix != c.Tag {
			t.Errorf("got the fingerprint %s and the tag %s", got.Fingerprint, got.OwnerSuffix)
		}
	})
}

func TestPages(t *testing.T) {
	run(t, read(t, "pages.json").Cases, func(t *testing.T, c struct {
		Name, Detail, Page, Link string
		Headers                  [][2]string
		Code                     onced.Code
		Retry                    onced.Advice
	}) {
		r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/", nil)
		for _, h := range c.Headers {
			r.Header.Add(h[0], h[1])
		}
		r.Host = r.Header.Get("Host")
		_, w := refuse(r, "", &onced.Problem{Code: c.Code, Retry: c.Retry, Detail: c.Detail})
		got := w.Body.String()
		if w.Header().Get("Content-Type") == "application/problem+json" {
			got = ""
		}
		if c.Link == "" && got != c.Page || c.Link != "" && !strings.Contains(got, `<a href="`+c.Link+`">`) {
			t.Errorf("got the page %q; update the case, onced.cjs, and onced.py", got)
		}
	})
}
