//go:build e2e

package routers

import (
	"compress/gzip"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"time"

	"github.com/felixge/httpsnoop"
	"github.com/gin-gonic/gin"
	"github.com/go-chi/chi/v5"
	chiware "github.com/go-chi/chi/v5/middleware"
	fiber2 "github.com/gofiber/fiber/v2"
	adaptor2 "github.com/gofiber/fiber/v2/middleware/adaptor"
	recover2 "github.com/gofiber/fiber/v2/middleware/recover"
	"github.com/gofiber/fiber/v3"
	"github.com/gofiber/fiber/v3/middleware/adaptor"
	recover3 "github.com/gofiber/fiber/v3/middleware/recover"
	"github.com/gorilla/mux"
	adapter "github.com/gwatts/gin-adapter"
	echo4 "github.com/labstack/echo/v4"
	echoware4 "github.com/labstack/echo/v4/middleware"
	"github.com/labstack/echo/v5"
	echoware "github.com/labstack/echo/v5/middleware"
)

// Every handler can end with created, status (204 and no body), silent, error (500), declined (402), or panic.

var errProvider = errors.New("the provider failed")

func (s *shop) plain(w http.ResponseWriter, _ *http.Request) {
	switch s.charge() {
	case "created":
		w.WriteHeader(http.StatusCreated)
		io.WriteString(w, "ch_1")
	case "status":
		w.WriteHeader(http.StatusNoContent)
	case "error":
		http.Error(w, "failed", http.StatusInternalServerError)
	case "declined":
		http.Error(w, "declined", http.StatusPaymentRequired)
	}
}

func (s *shop) echo4(c echo4.Context) error {
	switch s.charge() {
	case "created":
		return c.String(http.StatusCreated, "ch_1")
	case "status":
		return c.NoContent(http.StatusNoContent)
	case "error":
		return errProvider
	case "declined":
		return echo4.NewHTTPError(http.StatusPaymentRequired)
	}
	return nil
}

func (s *shop) echo5(c *echo.Context) error {
	switch s.charge() {
	case "created":
		return c.String(http.StatusCreated, "ch_1")
	case "status":
		return c.NoContent(http.StatusNoContent)
	case "error":
		return errProvider
	case "declined":
		return echo.NewHTTPError(http.StatusPaymentRequired, "declined")
	case "limited":
		return echo.ErrTooManyRequests
	}
	return nil
}

func (s *shop) gin(c *gin.Context) {
	switch s.charge() {
	case "created":
		c.String(http.StatusCreated, "ch_1")
	case "status":
		c.Status(http.StatusNoContent)
	case "error":
		c.Error(errProvider)
	case "declined":
		c.AbortWithStatus(http.StatusPaymentRequired)
	case "string":
		c.Status(http.StatusCreated)
		c.Writer.WriteString("ch_1")
	case "events":
		c.Stream(func(io.Writer) bool {
			c.SSEvent("charge", "ch_1")
			return false
		})
	}
}

func (s *shop) fiber2(c *fiber2.Ctx) error {
	switch s.charge() {
	case "created":
		return c.Status(http.StatusCreated).SendString("ch_1")
	case "status":
		c.Status(http.StatusNoContent)
	case "error":
		return errProvider
	case "declined":
		return fiber2.ErrPaymentRequired
	}
	return nil
}

func (s *shop) fiber3(c fiber.Ctx) error {
	switch s.charge() {
	case "created":
		return c.Status(http.StatusCreated).SendString("ch_1")
	case "status":
		c.Status(http.StatusNoContent)
	case "error":
		return errProvider
	case "declined":
		return fiber.ErrPaymentRequired
	}
	return nil
}

// Each of these functions returns a router that recovers from panics, and that has the handlers or the middleware.

func newEcho4(h echo4.HandlerFunc, m ...echo4.MiddlewareFunc) *echo4.Echo {
	e := echo4.New()
	e.Logger.SetOutput(io.Discard)
	e.Use(echoware4.Recover())
	e.POST("/charge", h, m...)
	return e
}

func newEcho5(h echo.HandlerFunc, m ...echo.MiddlewareFunc) *echo.Echo {
	e := echo.New()
	e.Logger = slog.New(slog.DiscardHandler)
	e.Use(echoware.Recover())
	e.POST("/charge", h, m...)
	return e
}

// newGin also adds the usual middleware that responds to c.Error.
func newGin(handlers ...gin.HandlerFunc) *gin.Engine {
	g := gin.New()
	g.Use(gin.Recovery(), func(c *gin.Context) {
		c.Next()
		if len(c.Errors) > 0 && !c.Writer.Written() {
			c.String(http.StatusInternalServerError, "failed")
		}
	})
	g.POST("/charge", handlers...)
	return g
}

func newChi(m ...middleware) *chi.Mux {
	r := chi.NewRouter()
	r.Use(recoverer)
	r.Use(m...)
	return r
}

func newFiber2(handlers ...fiber2.Handler) *fiber2.App {
	app := fiber2.New()
	app.Use(recover2.New())
	app.Post("/charge", handlers...)
	return app
}

func newFiber3(handler any, more ...any) *fiber.App {
	app := fiber.New()
	app.Use(recover3.New())
	app.Post("/charge", handler, more...)
	return app
}

// trace wraps the ResponseWriter with the library that otelhttp uses.
func trace(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { httpsnoop.CaptureMetrics(next, w, r) })
}

func limitTime(next http.Handler) http.Handler { return http.TimeoutHandler(next, time.Minute, "") }

func (s *shop) protected() http.Handler { return s.protect(http.HandlerFunc(s.plain)) }

// transparent has the setups in which the middleware sees every response.
var transparent = map[string]func(*shop){
	"behind wrappers": func(s *shop) {
		s.serve(chi.Chain(recoverer, trace, chiware.Compress(gzip.BestSpeed), limitTime, trace).Handler(s.protected()))
	},
	"wrapped for each request": func(s *shop) {
		s.serve(chi.Chain(recoverer, trace, s.perRequest).HandlerFunc(s.plain))
	},
	"chi Use": func(s *shop) {
		r := newChi(s.protect)
		r.Post("/charge", s.plain)
		s.serve(r)
	},
	"chi Mount with recovery inside": func(s *shop) {
		inner, r := newChi(), chi.NewRouter()
		inner.Post("/charge", s.plain)
		r.Mount("/", s.protect(inner))
		s.serve(r)
	},
	"Echo 4 WrapHandler": func(s *shop) { s.serve(newEcho4(echo4.WrapHandler(s.protected()), echo4.WrapMiddleware(trace))) },
	"Echo 5 WrapHandler": func(s *shop) { s.serve(newEcho5(echo.WrapHandler(s.protected()), echo.WrapMiddleware(trace))) },
	"look-alike names":   func(s *shop) { s.serve(recoverer(HTTPMiddleware(s))) },
	"Fiber 3 Route": func(s *shop) {
		app := fiber.New()
		app.Route("/", func(r fiber.Router) { r.Post("/charge", adaptor.HTTPHandler(recoverer(s.protected()))) })
		s.serveFast(app)
	},
	"Echo 5 as a function": func(s *shop) { s.serve(s.protect(http.HandlerFunc(newEcho5(s.echo5).ServeHTTP))) },
	"Gin WrapH":            func(s *shop) { s.serve(newGin(adapter.Wrap(trace), gin.WrapH(s.protected()))) },
	"Gin WrapF": func(s *shop) {
		s.serve(newGin(gin.WrapF(func(w http.ResponseWriter, r *http.Request) { s.protected().ServeHTTP(w, r) })))
	},
	"gorilla in Gin": func(s *shop) {
		r := mux.NewRouter()
		r.Use(s.protect)
		r.HandleFunc("/charge", s.plain)
		s.serve(newGin(gin.WrapH(r)))
	},
	"ServeMux in Gin": func(s *shop) {
		r := http.NewServeMux()
		r.HandleFunc("/charge", s.plain)
		s.serve(newGin(func(c *gin.Context) { s.protect(r).ServeHTTP(c.Writer, c.Request) }))
	},
	"Fiber 2 HTTPHandler": func(s *shop) {
		s.serveFast(newFiber2(adaptor2.HTTPHandler(recoverer(s.protect(adaptor2.FiberHandler(s.fiber2))))))
	},
	"Fiber 3 HTTPHandler": func(s *shop) {
		s.serveFast(newFiber3(adaptor.HTTPHandler(s.protect(adaptor.FiberHandler(s.fiber3)))))
	},
	"Fiber 3 with a plain handler": func(s *shop) { s.serveFast(newFiber3(adaptor.HTTPHandler(s.protected()))) },

	"recipe for Echo 4": func(s *shop) { s.serve(routerRecipe(s.protect, newEcho4(s.echo4))) },
	"recipe for Echo 5": func(s *shop) { s.serve(routerRecipe(s.protect, newEcho5(s.echo5))) },
	"recipe for Gin":    func(s *shop) { s.serve(routerRecipe(s.protect, newGin(s.gin))) },
	"recipe for Echo 4 with gzip": func(s *shop) {
		s.serve(routerRecipe(s.protect, newEcho4(s.echo4, echoware4.Gzip())))
	},
	"recipe for Echo 5 with gzip": func(s *shop) {
		s.serve(routerRecipe(s.protect, newEcho5(s.echo5, echoware.Gzip())))
	},
	"chi with compression inside": func(s *shop) {
		r := newChi(trace, chiware.Compress(gzip.BestSpeed, "text/plain"))
		r.Post("/charge", s.plain)
		s.serve(s.protect(r))
	},
	"recipe for Fiber 2": func(s *shop) { s.serve(routerRecipe(s.protect, adaptor2.FiberApp(newFiber2(s.fiber2)))) },
	"recipe for Fiber 3": func(s *shop) { s.serve(fiberRecipe(s.protect, newFiber3(s.fiber3))) },
	"recipe for chi":     func(s *shop) { s.serve(chiRecipe(s.protect, newChi(), s.plain)) },
}

// perRequest wraps its handler only when a request arrives, as conditional middleware does.
func (s *shop) perRequest(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { s.protect(next).ServeHTTP(w, r) })
}

// adapted has the setups in which the middleware sees a response only if the handler writes it.
var adapted = map[string]func(*shop){
	"Echo 4": func(s *shop) { s.serve(newEcho4(s.echo4, echo4.WrapMiddleware(s.protect))) },
	"Echo 5": func(s *shop) { s.serve(newEcho5(s.echo5, echo.WrapMiddleware(s.protect))) },
	"Echo 4 Use": func(s *shop) {
		e := newEcho4(s.echo4)
		e.Use(echoware4.Gzip(), echo4.WrapMiddleware(trace), echo4.WrapMiddleware(s.protect), echoware4.Recover())
		s.serve(e)
	},
	"Echo 5 Use": func(s *shop) {
		e := newEcho5(s.echo5)
		e.Use(echoware.Gzip(), echoware.ContextTimeout(time.Minute), echo.WrapMiddleware(s.protect), echoware.Recover())
		s.serve(e)
	},
	"Echo 5 in a chain": func(s *shop) {
		s.serve(newEcho5(s.echo5, echo.WrapMiddleware(chi.Chain(trace, s.protect, trace).Handler)))
	},
	"Echo 4 with a condition": func(s *shop) { s.serve(newEcho4(s.echo4, echo4.WrapMiddleware(s.perRequest))) },
	"gin-adapter":             func(s *shop) { s.serve(newGin(adapter.Wrap(s.protect), s.gin)) },
	"gin-adapter New": func(s *shop) {
		next, wrap := adapter.New()
		s.serve(newGin(wrap(s.protect(next)), s.gin))
	},
	"gin-adapter in a chain": func(s *shop) { s.serve(newGin(adapter.Wrap(chi.Chain(s.protect, chiware.NoCache).Handler), s.gin)) },
	"gin-adapter behind a tracer": func(s *shop) {
		s.serve(newGin(adapter.Wrap(chi.Chain(trace, s.protect).Handler), s.gin))
	},
	"Echo 4 wrapped at startup": func(s *shop) { s.serve(newEcho4(s.echo4, WrapHandler(s.protect))) },
}

// recoverer is chi's, behind chi's logger. Without a logger, it would print each panic.
var recoverer = chi.Chain(chiware.RequestLogger(quiet{}), chiware.Recoverer).Handler

type quiet struct{}

func (quiet) NewLogEntry(*http.Request) chiware.LogEntry      { return quiet{} }
func (quiet) Write(int, int, http.Header, time.Duration, any) {}
func (quiet) Panic(any, []byte)                               {}
