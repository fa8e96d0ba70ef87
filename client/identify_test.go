package client_test

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"mime/multipart"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"unsafe"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/client/clienttest"
	"github.com/onced/onced/internal/fingerprint"
	"github.com/onced/onced/lab/testenv"
)

func keyInBody(o *client.Options) {
	o.Key = func(r *http.Request) (string, error) {
		body, err := io.ReadAll(r.Body)
		return string(body), err
	}
}

func TestKeyFunction(t *testing.T) {
	keeper, handler := newKeeper(), respondingWith(201, "{}")
	send := func(h http.Handler, header, body string, status int, runs int64) {
		t.Helper()
		if w := do(h, chargeRequest(t.Context(), header, body)); w.Code != status || handler.runs.Load() != runs {
			t.Errorf("got %d %s after %d runs, want %d after %d", w.Code, w.Body, handler.runs.Load(), status, runs)
		}
	}
	inner := protect(keeper, handler, keyInBody)
	send(protect(keeper, &charge{then: inner.ServeHTTP}, keyInBody), "", "twice", 201, 1)

	withHeader := protect(keeper, &charge{then: inner.ServeHTTP})
	send(withHeader, "first", "event", 201, 2)
	send(withHeader, "second", "event", 201, 2)

	optional := protect(keeper, handler, keyInBody, func(o *client.Options) { o.Optional, o.MaxRequest = true, 3 })
	send(optional, "", "long", 413, 2) // The key can be in the part that is not read.
	anonymous := chargeRequest(t.Context(), "", "")
	anonymous.Header.Del("X-Account")
	if w := do(optional, anonymous); w.Code != 201 {
		t.Errorf("a request without a key and an account got %d", w.Code)
	}
}

func TestBrowserWaits(t *testing.T) {
	for wait, want := range map[time.Duration]time.Duration{0: 10 * time.Second, time.Second: time.Second, -1: 0} {
		testenv.InVirtualTime(t, func(t *testing.T) {
			done := make(chan struct{})
			defer close(done)
			h := protect(newKeeper(), &charge{then: func(http.ResponseWriter, *http.Request) { <-done }}, func(o *client.Options) { o.Wait = wait })
			go do(h, chargeRequest(t.Context(), "k", "{}"))
			synctest.Wait()
			r, began := chargeRequest(t.Context(), "k", "{}"), time.Now()
			r.Header.Set("Sec-Fetch-Mode", "navigate")
			if w := do(h, r); w.Code != 409 || time.Since(began).Round(time.Second) != want || w.Header().Get("Retry-After") == "" {
				t.Errorf("with Wait %s, got %d and %v after %s", wait, w.Code, w.Header(), time.Since(began))
			}
		})
	}
}

func TestSlowUpload(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		r := chargeRequest(t.Context(), "k", "")
		body, sender := io.Pipe()
		r.Body, r.ContentLength = body, 90_000
		go func() {
			defer sender.Close()
			for range 18 { // 40 kbit/s
				time.Sleep(time.Second)
				_, _ = io.WriteString(sender, strings.Repeat("x", 5000))
			}
		}()
		if w := do(protect(newKeeper(), respondingWith(201, "{}")), r); w.Code != 201 {
			t.Errorf("got %d %s", w.Code, w.Body)
		}
	})
}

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

// The recordings in e2e/releases test that the records of the first release match. These tests cover the limits.

// afterGet is a Keeper that calls a function after each Get. Its error replaces that of the call.
type afterGet struct {
	onced.Keeper
	then func() error
}

func (k afterGet) Get(ctx context.Context, r onced.GetRequest) (onced.Record, error) {
	rec, err := k.Keeper.Get(ctx, r)
	return rec, cmp.Or(k.then(), err)
}

func forAccount(name string) func(*client.Options) {
	return func(o *client.Options) {
		o.Account, o.Fingerprint = client.SingleAccount(name), func(*http.Request, []byte) string { return "same" }
	}
}

const likeHash = "ann@3fK2mQ9xLp0aZr7TbVc1Yw"

func TestAccountNamedLikeAnotherTenant(t *testing.T) {
	keeper, handler := newKeeper(), respondingWith(http.StatusCreated, "")
	for _, account := range []string{"Zoë", onced.TenantOf("Zoë")} {
		wantStatuses(t, protect(keeper, handler, forAccount(account)), http.StatusCreated, "/charge")
	}
	if runs := handler.runs.Load(); runs != 2 {
		t.Errorf("the handler ran %d times, want once for each account", runs)
	}
}

func TestEarlierTenantCannotBeRead(t *testing.T) {
	for code, want := range map[onced.Code]int{onced.CodeUnavailable: http.StatusServiceUnavailable, onced.CodeForbidden: http.StatusCreated} {
		keeper := afterGet{newKeeper(), func() error { return onced.Problemf(code, "no") }}
		wantStatuses(t, protect(keeper, respondingWith(http.StatusCreated, ""), forAccount(likeHash)), want, "/charge")
	}
}

func TestEarlierRecordIsReleasedMeanwhile(t *testing.T) {
	keeper, handler := newKeeper(), respondingWith(http.StatusCreated, "")
	id := onced.ID{Tenant: likeHash, Key: "k"}
	old, err := keeper.Reserve(t.Context(), onced.ReserveRequest{ID: id, Fingerprint: "same"})
	if err != nil {
		t.Fatal(err)
	}
	duplicate := protect(keeper, handler, forAccount(likeHash))
	overtaken := afterGet{keeper, func() error {
		err := keeper.Release(t.Context(), onced.ReleaseRequest{ID: id, Token: old.Record.Token})
		wantStatuses(t, duplicate, http.StatusCreated, "/charge")
		return err
	}}
	wantStatuses(t, protect(overtaken, handler, forAccount(likeHash)), http.StatusServiceUnavailable, "/charge")
	wantStatuses(t, duplicate, http.StatusCreated, "/charge")
	if runs := handler.runs.Load(); runs != 1 {
		t.Errorf("the handler ran %d times, want 1", runs)
	}
}

func TestKeyedPutAndDelete(t *testing.T) {
	for scope, prefix := range map[string]string{"": "", "shop": "shop "} {
		keeper, handler := newKeeper(), respondingWith(201, "")
		once := middlewareWith(keeper, func(o *client.Options) { o.Scope = func(*http.Request) string { return scope } })
		h := once(once(handler))
		for _, method := range []string{"POST", "PUT", "DELETE", "POST", "PUT", "DELETE"} {
			send(t, h, method+" /refunds/7", "k", 201)
		}
		expectRuns(t, handler, 3)
		for _, stored := range []string{scope, prefix + "method:PUT", prefix + "method:DELETE"} {
			id := onced.ID{Tenant: "acme", Scope: stored, Key: "k"}
			if _, err := keeper.Get(t.Context(), onced.GetRequest{ID: id}); err != nil {
				t.Errorf("the scope %q: %v", stored, err)
			}
		}
		send(t, h, "PUT /refunds/7", "", 201)
		send(t, h, "PUT /refunds/7", "", 201)
		send(t, h, "GET /refunds/7", "k", 201)
		expectRuns(t, handler, 6)
	}
}

func only(method string) func(*client.Options) {
	return func(o *client.Options) { o.Methods = []string{method} }
}

func TestExplicitMethodsAreExact(t *testing.T) {
	keeper, handler := newKeeper(), respondingWith(201, "")
	h := protect(keeper, handler, only("PUT"))
	for _, method := range []string{"PUT", "PUT", "DELETE", "DELETE"} {
		send(t, h, method+" /refunds/7", "k", 201)
	}
	expectRuns(t, handler, 3)
	if _, err := keeper.Get(t.Context(), onced.GetRequest{ID: keyOf("k")}); err != nil {
		t.Errorf("the key has left its scope: %v", err)
	}
}

func TestKeyedPutIgnoresOptionsOfPost(t *testing.T) {
	withNodes(t, func(t *testing.T, cluster *client.Client, _ *network) {
		lookup := withLookup(func(_ context.Context, q client.Question) (*client.Response, error) {
			t.Errorf("the lookup was asked about %v", q)
			return nil, client.ErrNotFound
		})
		labels := func(o *client.Options) {
			o.Labels = func(*http.Request) (client.Labels, error) {
				t.Error("Labels was called")
				return nil, nil
			}
		}
		steps := func(o *client.Options) { o.Steps = true }
		for key, tune := range map[string]func(*client.Options){"a": lookup, "b": labels, "c": steps, "d": keyInBody} {
			handler := respondingWith(500, "")
			h := protect(cluster, handler, tune)
			send(t, h, "PUT /refunds/7", key, 500)
			time.Sleep(time.Hour)
			send(t, h, "PUT /refunds/7", key, 409, "outcome_unknown")
			expectRuns(t, handler, 1)
		}
	})
}

// TestKeyedPutYields verifies that a retry reaches the lookup of a PUT that protects itself.
func TestKeyedPutYields(t *testing.T) {
	withNodes(t, func(t *testing.T, cluster *client.Client, _ *network) {
		failing := respondingWith(500, "")
		inner := protect(cluster, failing, only("PUT"), withLookup(finding(&client.Response{Status: 201}, nil)))
		options := &client.OnceOptions[int]{Timeout: time.Minute}
		options.Lookup = func(context.Context, client.Question) (int, error) { return 201, nil }
		calling := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			fail := func(context.Context, client.Attempt) (int, error) { return 0, io.ErrUnexpectedEOF }
			status, _ := client.Once(r.Context(), cluster, r.Header.Get(onced.KeyHeader), fail, options)
			w.WriteHeader(cmp.Or(status, 500))
		})
		for key, handler := range map[string]http.Handler{"middleware": inner, "once": calling} {
			h := middlewareWith(cluster)(handler)
			send(t, h, "PUT /refunds/7", key, 500)
			time.Sleep(time.Hour)
			send(t, h, "PUT /refunds/7", key, 201)
		}
		expectRuns(t, failing, 1)
	})
}

func TestKeyedPutIsObserved(t *testing.T) {
	withNodes(t, func(t *testing.T, keeper *client.Client, _ *network) {
		handler := respondingWith(201, "")
		observed := protect(keeper, handler, observing)
		send(t, observed, "PUT /refunds/7", "k", 201)
		send(t, observed, "PUT /refunds/7", "k", 201)
		synctest.Wait()
		send(t, protect(keeper, handler), "PUT /refunds/7", "k", 201)
		expectRuns(t, handler, 2)
	})
}

func TestGuardOnGetRouteIsLogged(t *testing.T) {
	withNodes(t, func(t *testing.T, cluster *client.Client, _ *network) {
		const pattern = "GET /orders/{order}/return"
		created := respondingWith(201, "")
		inside := func(once wrapper) http.Handler { return muxOf(once(created), pattern) }
		around := func(once wrapper) http.Handler { return once(muxOf(created, pattern)) }
		for name, c := range map[string]struct {
			layout   func(wrapper) http.Handler
			tune     func(*client.Options)
			warnings int
		}{
			"a GET route": {inside, oncePerOrder, 1},
			"no guard":    {inside, func(*client.Options) {}, 0},
			"the router":  {around, oncePerOrder, 0},
		} {
			var log bytes.Buffer
			h := c.layout(middlewareWith(cluster, c.tune, logging(&log)))
			for _, method := range []string{"GET", "HEAD"} {
				do(h, requestTo(method+" /orders/7/return", "a"))
			}
			if got := strings.Count(log.String(), "call Once in the handler"); got != c.warnings {
				t.Errorf("%s: got the log %q, want %d warnings", name, &log, c.warnings)
			}
		}
	})
}

func TestHeadCannotEscapeGuardOfGet(t *testing.T) {
	const pattern = "GET /orders/{order}/return"
	withGet := func(o *client.Options) { o.Methods = []string{"GET"} }
	listed := func(o *client.Options) {
		o.Routes = map[string]client.Route{pattern: {Labels: o.Labels, OncePer: o.OncePer}}
		o.Labels, o.OncePer = nil, onced.Guard{}
	}
	created := respondingWith(201, "")
	inside := middlewareWith(clienttest.NewMemoryClient(), oncePerOrder, withGet)
	around := middlewareWith(clienttest.NewMemoryClient(), oncePerOrder, withGet, listed)(muxOf(created, pattern, "GET /health"))
	for _, h := range []http.Handler{muxOf(inside(created), pattern), around} {
		send(t, h, "GET /orders/7/return", "a", 201)
		send(t, h, "HEAD /orders/7/return", "b", 503)
	}
	send(t, around, "HEAD /health", "", 201)
}

// Fiber hands out strings whose memory the next request overwrites, while an operation can outlast its request.
func TestStringsThatChangeAfterTheCall(t *testing.T) {
	for _, kind := range []string{"once", "named"} {
		t.Run(kind, func(t *testing.T) {
			memory := []byte("ann-1")
			reused := unsafe.String(&memory[0], len(memory))
			overwrite := func(context.Context, client.Attempt) (int, error) { return copy(memory, "bob-2"), nil }
			cluster := clienttest.NewMemoryClient()
			var err error
			if kind == "once" {
				_, err = client.Once(t.Context(), cluster, reused, overwrite, &client.OnceOptions[int]{Account: reused})
			} else {
				work := func(ctx context.Context, _ int) (int, error) { return client.Step(ctx, "work", overwrite, nil) }
				operation, registerErr := client.RegisterOperation(t.Context(), cluster, "shop/work", work,
					client.OperationOptions[int, int]{Timeout: time.Second})
				if registerErr != nil {
					t.Fatal(registerErr)
				}
				_, err = operation.Call(t.Context(), reused, reused, 0)
			}
			record, getErr := cluster.Get(t.Context(), onced.GetRequest{ID: onced.ID{Tenant: "ann-1", Key: "ann-1"}})
			if err != nil || getErr != nil || record.State != onced.StateCompleted {
				t.Errorf("the call returned %v, and the key is %v (error: %v)", err, record.State, getErr)
			}
		})
	}
}
