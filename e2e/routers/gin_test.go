//go:build e2e

package routers

import (
	"context"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/gin-contrib/gzip"
	"github.com/gin-gonic/gin"
	"github.com/go-chi/chi/v5"
	adapter "github.com/gwatts/gin-adapter"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
)

func bareGin(handlers ...gin.HandlerFunc) *gin.Engine {
	g := gin.New()
	g.POST("/charge", handlers...)
	return g
}

// handwritten returns an adapter that wraps its handler for each request, and never calls Abort.
func handwritten(m middleware) gin.HandlerFunc {
	return func(c *gin.Context) {
		m(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { c.Next() })).ServeHTTP(c.Writer, c.Request)
	}
}

// recoverWithoutAbort lets Gin continue with the handler after the one that has panicked.
func recoverWithoutAbort(c *gin.Context) {
	defer func() {
		if recover() != nil {
			c.Status(http.StatusInternalServerError)
		}
	}()
	c.Next()
}

// opaque wraps the ResponseWriter without an Unwrap method.
func opaque(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		next.ServeHTTP(struct{ http.ResponseWriter }{w}, r)
	})
}

func TestGinWithGzip(t *testing.T) {
	want := maps.Clone(outcomes)
	delete(want, "error") // gzip ends the response before outer middleware can report c.Error.
	for name, compress := range map[string]gin.HandlerFunc{
		"always":   gzip.Gzip(gzip.BestSpeed),
		"if large": gzip.Gzip(gzip.BestSpeed, gzip.WithMinLength(1000)),
	} {
		inside := func(s *shop) { s.serve(routerRecipe(s.protect, newGin(compress, s.gin))) }
		outside := func(s *shop) { s.serve(routerRecipe(s.protect, bareGin(compress, gin.Recovery(), s.gin))) }
		testSetup(t, name+"/inside Recovery", inside, want)
		testSetup(t, name+"/outside Recovery", outside, want)
	}
}

func TestPanicBehindGzipDoesNotPayOrder(t *testing.T) {
	s := newShop(t, "panic", client.Options{Timeout: time.Minute, Pays: client.Pays{
		Order:  func(*http.Request) ([]string, error) { return []string{"7"}, nil },
		Lookup: func(context.Context, []string) (onced.OrderStatus, error) { return onced.OrderUnpaid, nil },
	}})
	s.serve(routerRecipe(s.protect, newGin(gzip.Gzip(gzip.BestSpeed), s.gin)))
	first, other := s.post("k"), s.post("l")
	if first.status < 500 || !strings.Contains(other.body, string(onced.CodeGuardUnknown)) {
		t.Errorf("got %v, and then %v", first, other)
	}
}

func TestGinStreams(t *testing.T) {
	s := newShop(t, "events", client.Options{})
	transparent["recipe for Gin"](s)
	s.expect(outcome{200, 200})
}

// expectRefusal verifies that no request reaches the handler or uses its key.
func (s *shop) expectRefusal() {
	s.Helper()
	for _, key := range []string{"k", "k"} {
		if got := s.post(key); got.status != http.StatusServiceUnavailable || !s.advises() {
			s.Errorf("got %v", got)
		}
	}
	if got := s.post(""); got.status != http.StatusBadRequest {
		s.Errorf("a request without a key got %v", got)
	}
	_, err := s.keeper.Get(s.Context(), onced.GetRequest{ID: onced.ID{Tenant: "ann", Key: "k"}})
	if onced.CodeOf(err) != onced.CodeKeyNotFound || s.charges.Load() != 0 {
		s.Errorf("got %d charges, and the error %v for the key", s.charges.Load(), err)
	}
}

func TestHandwrittenGinAdapterIsRefused(t *testing.T) {
	adapters := map[string]func(middleware) gin.HandlerFunc{
		"for each request": handwritten,
		"at startup":       WrapH,
		"behind a tracer":  func(m middleware) gin.HandlerFunc { return WrapH(chi.Chain(trace, m).Handler) },
		"with Abort": func(m middleware) gin.HandlerFunc {
			h := WrapH(m)
			return func(c *gin.Context) {
				h(c)
				c.Abort()
			}
		},
	}
	routers := map[string]func(...gin.HandlerFunc) *gin.Engine{
		"Recovery":    newGin,
		"no Recovery": bareGin,
		"no Abort in recovery": func(handlers ...gin.HandlerFunc) *gin.Engine {
			return bareGin(append([]gin.HandlerFunc{recoverWithoutAbort}, handlers...)...)
		},
	}
	for kind, adapt := range adapters {
		for name, router := range routers {
			t.Run(kind+"/"+name, func(t *testing.T) {
				s := newShop(t, "created", client.Options{})
				s.serve(router(adapt(s.protect), s.gin))
				s.expectRefusal()
			})
		}
		t.Run(kind+"/observe", func(t *testing.T) {
			s := newShop(t, "created", client.Options{Mode: client.Observe})
			s.serve(newGin(adapt(s.protect), s.gin))
			if got := s.post("k"); got.status != http.StatusCreated || !s.advises() {
				t.Errorf("got %v", got)
			}
		})
		t.Run(kind+"/inside the recipe", func(t *testing.T) {
			s := newShop(t, "created", client.Options{})
			s.serve(routerRecipe(s.protect, newGin(adapt(s.protect), s.gin)))
			s.expect(outcomes["created"])
		})
	}
}

func TestGinAdapterIsRefusedInUnitTest(t *testing.T) {
	s := newShop(t, "created", client.Options{})
	r, w := httptest.NewRequest(http.MethodPost, "/charge", nil), httptest.NewRecorder()
	r.Header = http.Header{"X-Account": {"ann"}, "Idempotency-Key": {"k"}}
	newGin(WrapH(s.protect), s.gin).ServeHTTP(w, r)
	if w.Code != http.StatusServiceUnavailable || s.charges.Load() != 0 {
		t.Errorf("got %d and %d charges", w.Code, s.charges.Load())
	}
}

func TestRefusalEndsTimeoutHandler(t *testing.T) {
	s := newShop(t, "created", client.Options{})
	s.serve(http.TimeoutHandler(bareGin(WrapH(s.protect), s.gin), time.Hour, ""))
	got, err := s.client.Post(s.url+"/charge", "", nil)
	if err == nil {
		got.Body.Close()
		t.Fatalf("got %s, want an aborted request", got.Status)
	}
	if os.IsTimeout(err) || s.charges.Load() != 0 {
		t.Errorf("got %v and %d charges", err, s.charges.Load())
	}
}

func TestGinAdapterWithHiddenWriterIsRefused(t *testing.T) {
	for name, handlers := range map[string]func(*shop) []gin.HandlerFunc{
		"a tracer without Unwrap": func(s *shop) []gin.HandlerFunc {
			return []gin.HandlerFunc{adapter.Wrap(chi.Chain(opaque, s.protect).Handler), s.gin}
		},
		"a buffer": func(s *shop) []gin.HandlerFunc {
			return []gin.HandlerFunc{gzip.Gzip(gzip.BestSpeed, gzip.WithMinLength(1000)), adapter.Wrap(s.protect), s.gin}
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t, "string", client.Options{})
			s.serve(newGin(handlers(s)...))
			s.expectRefusal()
		})
	}
}
