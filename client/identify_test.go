package client_test

import (
	"bytes"
	"context"
	"io"
	"mime/multipart"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/internal/fingerprint"
	"github.com/onced/onced/lab/testenv"
)

// postTo returns a request of the tenant acme with the key k.
func postTo(t *testing.T, url, contentType, body string) *http.Request {
	r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, url, strings.NewReader(body))
	r.Header = http.Header{"Content-Type": {contentType}, "X-Account": {"acme"}, "Idempotency-Key": {"k"}}
	return r
}

// mounted serves h without a prefix, and under /charges and /refunds.
func mounted(h http.Handler) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("/", h)
	mux.Handle("/charges/", http.StripPrefix("/charges", h))
	mux.Handle("/refunds/", http.StripPrefix("/refunds", h))
	return mux
}

// withoutTags makes the middleware write and compare only fingerprints, like that of commit fafb2f4.
func withoutTags(o *client.Options) {
	digester, _ := fingerprint.New(nil, fingerprint.Options{})
	o.Fingerprint = func(r *http.Request, body []byte) string {
		return digester.Sum(fingerprint.Request{Method: r.Method, Path: r.URL.EscapedPath(), Header: r.Header, Body: body, Raw: body})
	}
}

func wantStatuses(t *testing.T, h http.Handler, want int, urls ...string) {
	t.Helper()
	for _, url := range urls {
		w := do(h, postTo(t, url, "application/json", "{}"))
		if w.Code != want || want == http.StatusConflict && !strings.Contains(w.Body.String(), "idempotency_conflict") {
			t.Errorf("%s: got %d %s, want %d", url, w.Code, w.Body, want)
		}
	}
}

func TestMountedRoutesConflict(t *testing.T) {
	for _, status := range []int{http.StatusCreated, http.StatusInternalServerError} {
		handler := respondingWith(status, "")
		h := mounted(protect(newKeeper(), handler))
		wantStatuses(t, h, status, "/charges/json")
		wantStatuses(t, h, http.StatusConflict, "/refunds/json", "/json")
		if runs := handler.runs.Load(); runs != 1 {
			t.Errorf("the handler ran %d times, want 1", runs)
		}
	}
}

func TestRecordsWithAndWithoutTags(t *testing.T) {
	for _, oldFirst := range []bool{true, false} {
		keeper, handler := newKeeper(), respondingWith(http.StatusCreated, "")
		first, second := protect(keeper, handler), protect(keeper, handler, withoutTags)
		if oldFirst {
			first, second = second, first
		}
		wantStatuses(t, mounted(first), http.StatusCreated, "/charges/json")
		wantStatuses(t, mounted(second), http.StatusCreated, "/charges/json")
		if runs := handler.runs.Load(); runs != 1 {
			t.Errorf("the handler ran %d times, want 1", runs)
		}
	}
}

func TestRewrittenPathsConflict(t *testing.T) {
	next := protect(newKeeper(), respondingWith(http.StatusCreated, ""))
	byHost := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.URL.Path += "/" + r.Host
		next.ServeHTTP(w, r)
	})
	wantStatuses(t, byHost, http.StatusCreated, "http://charges.test/json", "http://charges.test/json")
	wantStatuses(t, byHost, http.StatusConflict, "http://refunds.test/json")
}

func TestRedirectOfAnotherMountIsNotReplayed(t *testing.T) {
	h := mounted(protect(newKeeper(), &charge{then: func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/json" {
			http.Redirect(w, r, r.RequestURI+"/", http.StatusTemporaryRedirect)
		}
	}}))
	wantStatuses(t, h, http.StatusTemporaryRedirect, "/charges/json")
	wantStatuses(t, h, http.StatusOK, "/charges/json/")
	wantStatuses(t, h, http.StatusTemporaryRedirect, "/charges/json")
	wantStatuses(t, h, http.StatusConflict, "/refunds/json")
}

// unreadable is a Keeper whose replays have no owner, like those of nodes before 1.2.0, and whose records cannot be read.
type unreadable struct{ onced.Keeper }

func (k unreadable) Reserve(ctx context.Context, r onced.ReserveRequest) (onced.ReserveResult, error) {
	result, err := k.Keeper.Reserve(ctx, r)
	result.Record.Owner = ""
	return result, err
}

func (unreadable) Get(context.Context, onced.GetRequest) (onced.Record, error) {
	return onced.Record{}, onced.Problemf(onced.CodeUnavailable, "there is no leader")
}

func TestReplayNeedsNoRead(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		c := newCombining(t, newNetwork(always(deliver)))
		defer c.finish()
		c.before = func(r *http.Request) *http.Response {
			if r.Method == http.MethodGet && strings.HasPrefix(r.URL.Path, "/v1/keys/") { // A read needs a majority.
				return page(503, "application/problem+json", `{"code":"unavailable"}`)
			}
			return nil
		}
		h := mounted(protect(c.Client, respondingWith(http.StatusCreated, "")))
		wantStatuses(t, h, http.StatusCreated, "/charges/json", "/charges/json")
		wantStatuses(t, h, http.StatusConflict, "/refunds/json")
	})
}

func TestReplayIsNotSentUnchecked(t *testing.T) {
	h := mounted(protect(unreadable{newKeeper()}, respondingWith(http.StatusCreated, "")))
	wantStatuses(t, h, http.StatusCreated, "/charges/json")
	wantStatuses(t, h, http.StatusServiceUnavailable, "/refunds/json")
}

// ownerless is a Keeper whose replays have no owner, like those of nodes before 1.2.0.
type ownerless struct{ unreadable }

func (k ownerless) Get(ctx context.Context, r onced.GetRequest) (onced.Record, error) {
	return k.Keeper.Get(ctx, r)
}

func TestReplayOfOldNodeIsRefused(t *testing.T) {
	var log bytes.Buffer
	h := mounted(protect(ownerless{unreadable{newKeeper()}}, respondingWith(http.StatusCreated, ""), logging(&log)))
	wantStatuses(t, h, http.StatusCreated, "/charges/json")
	wantStatuses(t, h, http.StatusServiceUnavailable, "/charges/json", "/refunds/json")
	wantText(t, log.String(), "upgrade all nodes to 1.3.0 or later")
}

// imported is a Keeper whose records have no owner either.
type imported struct{ unreadable }

func (k imported) Get(ctx context.Context, r onced.GetRequest) (onced.Record, error) {
	rec, err := k.Keeper.Get(ctx, r)
	rec.Owner = ""
	return rec, err
}

func TestRecordWithoutOwnerIsReplayed(t *testing.T) {
	handler := respondingWith(http.StatusCreated, "")
	h := mounted(protect(imported{unreadable{newKeeper()}}, handler))
	wantStatuses(t, h, http.StatusCreated, "/charges/json", "/charges/json")
	expectRuns(t, handler, 1)
}

func TestUploadThatAnOuterHandlerHasParsed(t *testing.T) {
	handler := respondingWith(http.StatusCreated, "")
	h := protect(newKeeper(), handler)
	for _, c := range []struct {
		boundary, content string
		want              int
	}{{"a", "first", 201}, {"b", "first", 201}, {"a", "second", 409}, {"b", "second", 409}} {
		var body strings.Builder
		form := multipart.NewWriter(&body)
		form.SetBoundary(c.boundary)
		file, _ := form.CreateFormFile("receipt", "receipt.txt")
		io.WriteString(file, c.content)
		form.Close()
		r := postTo(t, "/upload", form.FormDataContentType(), body.String())
		if err := r.ParseMultipartForm(1 << 20); err != nil {
			t.Fatal(err)
		}
		if got := do(h, r).Code; got != c.want {
			t.Errorf("the %s file with the boundary %s: got %d, want %d", c.content, c.boundary, got, c.want)
		}
	}
	if runs := handler.runs.Load(); runs != 1 {
		t.Errorf("the handler ran %d times, want 1", runs)
	}
}

func TestMiddlewareUsedTwice(t *testing.T) {
	once := client.Middleware(newKeeper(), client.Options{Account: client.HeaderAccount("X-Account")})
	echo := &charge{then: func(w http.ResponseWriter, r *http.Request) { io.Copy(w, r.Body) }}
	for range 2 {
		w := do(once(once(echo)), postTo(t, "/charge", "application/json", "{}"))
		if runs := echo.runs.Load(); w.Code != http.StatusOK || w.Body.String() != "{}" || runs != 1 {
			t.Errorf("got %d %s after %d runs, want the body after 1 run", w.Code, w.Body, runs)
		}
	}
}
