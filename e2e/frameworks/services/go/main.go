// This command is the service for net/http in the tests of the frameworks. See docs/internals/frameworks.md.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"log"
	"log/slog"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
	"github.com/klauspost/compress/gzhttp"

	"github.com/onced/onced/client"
)

func main() {
	nodes := strings.Split(os.Getenv("ONCED_NODES"), ",") // also for the released client
	cluster, err := client.New(client.Config{Nodes: nodes, Logger: slog.Default()})
	if err != nil {
		log.Fatal(err)
	}
	lease, err := time.ParseDuration(os.Getenv("LEASE") + "s")
	if err != nil {
		log.Fatal(err)
	}
	protect := func(tenant func(*http.Request) (string, error), next http.Handler, more ...func(*client.Options)) http.Handler {
		options := client.Options{Account: tenant, Lease: lease, Logger: slog.Default()}
		for _, change := range more {
			change(&options)
		}
		if mode := os.Getenv("MODE"); mode != "" { // The released client has no such field.
			if err := json.Unmarshal([]byte(`{"Mode":"`+mode+`"}`), &options); err != nil {
				log.Fatal(err)
			}
		}
		return client.Middleware(cluster, options)(recoverStatus(gzhttp.GzipHandler(next)))
	}

	payments := http.NewServeMux()
	payments.Handle("POST /json", protect(account, http.HandlerFunc(pay)))
	mux := http.NewServeMux()
	mux.Handle("/json", payments)
	mux.Handle("/charges/", http.StripPrefix("/charges", payments))
	mux.Handle("/refunds/", http.StripPrefix("/refunds", payments))
	mux.Handle("POST /upload", protect(account, http.HandlerFunc(upload)))
	mux.Handle("POST /late", protect(client.SingleAccount("default"), requireLogin(pay)))
	alice, note := client.SingleAccount("alice"), http.HandlerFunc(payWithNote)
	mux.Handle("POST /id/parsed", parseFirst(protect(alice, note, byID)))
	mux.Handle("POST /id/unparsed", protect(alice, note, byID))
	mux.Handle("POST /id/optional", protect(alice, note, byID, func(o *client.Options) { o.Optional = true }))
	mux.HandleFunc("GET /ready", func(http.ResponseWriter, *http.Request) {})

	stopping, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	server := &http.Server{Addr: "127.0.0.1:" + os.Getenv("PORT"), Handler: mux}
	go func() {
		if err := server.ListenAndServe(); !errors.Is(err, http.ErrServerClosed) {
			log.Fatal(err)
		}
	}()
	<-stopping.Done()
	if err := errors.Join(server.Shutdown(context.Background()), cluster.Close(context.Background())); err != nil {
		log.Fatal(err)
	}
}

// account returns the subject of a valid token, or "".
func account(r *http.Request) (string, error) {
	text := strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")
	token, err := jwt.ParseSigned(text, []jose.SignatureAlgorithm{jose.HS256})
	var claims jwt.Claims
	if err != nil || token.Claims([]byte(os.Getenv("JWT_SECRET")), &claims) != nil {
		return "", nil
	}
	return claims.Subject, nil
}

func requireLogin(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if name, _ := account(r); name == "" {
			http.Error(w, "log in first", http.StatusUnauthorized)
			return
		}
		next(w, r)
	}
}

// statusError is an error with an HTTP status, like those of Stripe's library.
type statusError int

// recoverStatus responds with the status of a statusError that a handler panics with.
func recoverStatus(next http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		defer func() {
			switch cause := recover().(type) {
			case nil:
			case statusError:
				http.Error(w, http.StatusText(int(cause)), int(cause))
			default:
				panic(cause)
			}
		}()
		next.ServeHTTP(w, r)
	}
}
