//go:build e2e

package routers

import (
	"context"
	"io"
	"log"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gin-gonic/gin"
	"github.com/valyala/fasthttp"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/fsm/fsmtest"
)

func TestMain(m *testing.M) {
	gin.SetMode(gin.ReleaseMode)
	gin.DefaultErrorWriter = io.Discard
	os.Exit(m.Run())
}

type middleware = func(http.Handler) http.Handler

// shop is a service with the route POST /charge.
type shop struct {
	*testing.T
	keeper  *fsmtest.Keeper
	protect middleware
	url     string
	client  *http.Client

	usesHTTP2 bool

	then    string // how the handler ends
	charges atomic.Int64

	mu  sync.Mutex
	log strings.Builder
}

func newShop(t *testing.T, then string, options client.Options) *shop {
	s := &shop{T: t, then: then, keeper: newKeeper()}
	s.client = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: time.Minute}
	options.Account, options.Logger = client.HeaderAccount("X-Account"), slog.New(slog.NewTextHandler(s, nil))
	s.protect = client.Middleware(s.keeper, options)
	return s
}

func newKeeper() *fsmtest.Keeper {
	return fsmtest.NewKeeper(func() onced.Instant { return onced.InstantOf(time.Now()) })
}

// Write adds to the log of the middleware.
func (s *shop) Write(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.log.Write(b)
}

// advises reports whether the log names the setup that works.
func (s *shop) advises() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return strings.Contains(s.log.String(), "wrap the whole router")
}

// charge has the effect of a handler, and returns how the handler ends.
func (s *shop) charge() string {
	s.charges.Add(1)
	if s.then == "panic" {
		panic("bug")
	}
	return s.then
}

func (s *shop) serve(h http.Handler) {
	server := httptest.NewUnstartedServer(h)
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	if s.usesHTTP2 {
		server.EnableHTTP2 = true
		server.StartTLS()
		s.client = server.Client()
	} else {
		server.Start()
	}
	s.Cleanup(server.Close)
	s.url = server.URL
}

// serveFast starts the server of Fiber.
func (s *shop) serveFast(app interface {
	Handler() fasthttp.RequestHandler
}) {
	server := &fasthttp.Server{Handler: app.Handler(), Logger: log.New(io.Discard, "", 0)}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		s.Fatal(err)
	}
	go server.Serve(listener)
	s.Cleanup(func() {
		s.client.CloseIdleConnections()
		server.Shutdown()
	})
	s.url = "http://" + listener.Addr().String()
}

type response struct {
	status int
	header http.Header
	body   string
}

// post sends a request of the account ann, unless the headers name another one.
func (s *shop) post(key string, headers ...string) response {
	s.Helper()
	r, _ := http.NewRequest(http.MethodPost, s.url+"/charge", strings.NewReader(`{"amount":1299}`))
	r.Header.Set("X-Account", "ann")
	if key != "" {
		r.Header.Set("Idempotency-Key", key)
	}
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	got, err := s.client.Do(r)
	if err != nil {
		s.Fatal(err)
	}
	defer got.Body.Close()
	body, err := io.ReadAll(got.Body)
	if err != nil {
		s.Fatal(err)
	}
	return response{got.StatusCode, got.Header, string(body)}
}

// settled returns the record of a key as soon as its attempt has ended.
func (s *shop) settled(id onced.ID) onced.Record {
	s.Helper()
	for end := time.Now().Add(20 * time.Second); ; time.Sleep(time.Millisecond) {
		record, err := s.keeper.Get(context.Background(), onced.GetRequest{ID: id})
		if err == nil && record.State != onced.StateInProgress {
			return record
		}
		if time.Now().After(end) {
			s.Fatalf("the key %v has the state %v (error: %v)", id, record.State, err)
		}
	}
}
