// This service has the middleware with a scope. It gets its socket from systemd, and appends its effects to the ledger.
package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"

	"github.com/onced/onced/client"
)

func main() {
	cluster, clusterErr := client.New(client.Config{})
	ledger, ledgerErr := os.OpenFile("/shared/ledger", os.O_WRONLY|os.O_APPEND, 0)
	listener, err := net.FileListener(os.NewFile(3, "socket"))
	if clusterErr != nil || ledgerErr != nil || err != nil {
		log.Fatal(clusterErr, ledgerErr, err)
	}
	protect := client.Middleware(cluster, client.Options{
		Account: client.SingleAccount("7"),
		Scope:   func(*http.Request) string { return "invoices" },
	})
	server := &http.Server{Handler: protect(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		receipt := fmt.Sprintf(`{"id": %q}`, rand.Text())
		fmt.Fprintf(ledger, `{"key": %q, "path": %q, "receipt": %q}`+"\n", r.Header.Get("Idempotency-Key"), r.URL.Path, receipt)
		w.WriteHeader(http.StatusCreated)
		fmt.Fprint(w, receipt)
	}))}
	stopping, _ := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	go server.Serve(listener)
	<-stopping.Done()
	server.Shutdown(context.Background())
}
