//go:build e2e

package routers

import (
	"compress/gzip"
	"net/http"
	"testing"

	"github.com/gin-gonic/gin"
	"github.com/go-chi/chi/v5"

	"github.com/onced/onced/client"
)

// aborting is a correct handwritten adapter for Gin.
func (s *shop) aborting(c *gin.Context) {
	handwritten(s.protect, true)(c)
	c.Abort()
}

// compress is middleware that defers nothing, so a panic would lose the response.
func compress(c *gin.Context) {
	c.Header("Content-Encoding", "gzip")
	z := gzip.NewWriter(c.Writer)
	c.Writer = gzipWriter{c.Writer, z}
	c.Next()
	z.Close()
}

type gzipWriter struct {
	gin.ResponseWriter
	z *gzip.Writer
}

func (g gzipWriter) Write(b []byte) (int, error) {
	g.Header().Del("Content-Length")
	return g.z.Write(b)
}

func bareGin(handlers ...gin.HandlerFunc) *gin.Engine {
	g := gin.New()
	g.POST("/charge", handlers...)
	return g
}

func TestHandwrittenAdapterCausesNoPanic(t *testing.T) {
	setups := map[string]func(*shop, gin.HandlerFunc){
		"HTTP/2": func(s *shop, adapter gin.HandlerFunc) {
			s.usesHTTP2 = true
			s.serve(bareGin(adapter, s.gin))
		},
		"TimeoutHandler": func(s *shop, adapter gin.HandlerFunc) { s.serve(limitTime(bareGin(adapter, s.gin))) },
		"gzip":           func(s *shop, adapter gin.HandlerFunc) { s.serve(newGin(compress, adapter, s.gin)) },
		"Recovery": func(s *shop, adapter gin.HandlerFunc) {
			s.serve(bareGin(gin.RecoveryWithWriter(s), adapter, s.gin))
		},
	}
	for name, start := range setups {
		for _, kind := range []string{"with Abort", "without Abort"} {
			t.Run(name+"/"+kind, func(t *testing.T) {
				s := newShop(t, "created", client.Options{})
				adapter := s.aborting
				if kind == "without Abort" {
					adapter = handwritten(s.protect, true)
				}
				start(s, adapter)
				if got := s.post(""); got.status != http.StatusBadRequest {
					t.Errorf("a request without a key got %v", got)
				}
				s.expect(outcomes["created"])
				if s.log.Len() > 0 {
					t.Errorf("the log is %q", s.log.String())
				}
			})
		}
	}
}

func TestAdapterBehindTracer(t *testing.T) {
	s := newShop(t, "created", client.Options{})
	s.serve(newGin(handwritten(chi.Chain(trace, s.protect).Handler, true), s.gin))
	s.expect(outcomes["created"])
}

// TestAdapterWithAnotherContext has a writer that belongs to another context than the one that runs the handlers.
func TestAdapterWithAnotherContext(t *testing.T) {
	s := newShop(t, "created", client.Options{})
	inner := bareGin(gin.Recovery(), func(c *gin.Context) {
		c.Writer = c.Writer.(interface{ Unwrap() http.ResponseWriter }).Unwrap().(gin.ResponseWriter)
	}, handwritten(s.protect, true), s.gin)
	s.serve(bareGin(gin.WrapH(inner)))
	s.expect(outcomes["created"])
}
