//go:build e2e

package routers

import (
	"context"
	"net/http"

	"github.com/gin-gonic/gin"
	echo4 "github.com/labstack/echo/v4"
)

// The functions of this file have the names of routers' functions, but do something else.

type routerKey struct{}

// WrapH is an adapter for Gin that wraps its handler at startup, and never calls Abort.
func WrapH(m middleware) gin.HandlerFunc {
	h := m(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		r.Context().Value(routerKey{}).(*gin.Context).Next()
	}))
	return func(c *gin.Context) {
		h.ServeHTTP(c.Writer, c.Request.WithContext(context.WithValue(c.Request.Context(), routerKey{}, c)))
	}
}

// WrapHandler is an adapter for Echo that wraps its handler at startup.
func WrapHandler(m middleware) echo4.MiddlewareFunc {
	h := m(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.Context().Value(routerKey{}).(http.Handler).ServeHTTP(w, r)
	}))
	return func(next echo4.HandlerFunc) echo4.HandlerFunc {
		return func(c echo4.Context) (err error) {
			rest := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				c.SetRequest(r)
				c.SetResponse(echo4.NewResponse(w, c.Echo()))
				err = next(c)
			})
			ctx := context.WithValue(c.Request().Context(), routerKey{}, rest)
			h.ServeHTTP(c.Response(), c.Request().WithContext(ctx))
			return err
		}
	}
}

// HTTPMiddleware is plain net/http. The directive gives its file a path that contains the names of routers.
//
//line /collabstack/gofiber/gin-gonic/shop.go:1
func HTTPMiddleware(s *shop) http.Handler {
	return s.protect(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { s.plain(w, r) }))
}
