// Goshop is the benchmark's application in Go. shop.go describes its routes and its variables.
// It also has the pages and the lookups that a gateway needs. With UPSTREAM, it is a plain proxy instead.
package main

import (
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"runtime"
	"strconv"
	"strings"
	"sync/atomic"
)

var (
	charges atomic.Int64
	items   []byte // the contents of ITEMS_FILE
	note    = strings.Repeat("x", 280)
	page    = []byte(strings.Repeat("<p>A paragraph.</p>\n", 50_000))
)

func main() {
	if file := os.Getenv("ITEMS_FILE"); file != "" {
		items = must(os.ReadFile(file))
	}
	handler := newShop()
	if upstream := os.Getenv("UPSTREAM"); upstream != "" {
		handler = newProxy(upstream)
	}
	log.Fatal(http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), handler))
}

func newShop() http.Handler {
	mux := http.NewServeMux()
	secureAddr := serveTLS(mux)
	protected := protect(os.Getenv("PROTECTION"))
	mux.Handle("POST /charge", protected)
	mux.Handle("POST /orders/{order}/charge", protected)
	mux.HandleFunc("GET /orders/{order}/payment", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		io.WriteString(w, `{"status":"unpaid"}`)
	})
	mux.HandleFunc("GET /whoami", func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("X-Account") == "" {
			w.WriteHeader(http.StatusUnauthorized)
		}
	})
	mux.HandleFunc("/pages/{bytes}", func(w http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, r.Body)
		w.Header().Set("Content-Type", "text/html; charset=utf-8")
		w.Header().Set("Content-Length", r.PathValue("bytes"))
		w.Write(page[:must(strconv.Atoi(r.PathValue("bytes")))])
	})
	mux.HandleFunc("GET /status", func(w http.ResponseWriter, _ *http.Request) {
		json.NewEncoder(w).Encode(map[string]any{
			"charges": charges.Load(), "pid": os.Getpid(), "versions": []string{runtime.Version()}, "secureAddr": secureAddr,
		})
	})
	return mux
}

// serveTLS also serves a handler with TLS if CA_FILE is set. It writes the certificate there, and returns the address.
func serveTLS(handler http.Handler) string {
	file := os.Getenv("CA_FILE")
	if file == "" {
		return ""
	}
	server := httptest.NewTLSServer(handler)
	certificate := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	if err := os.WriteFile(file, certificate, 0o600); err != nil {
		log.Fatal(err)
	}
	return server.Listener.Addr().String()
}

// item is a line item of an order.
type item struct {
	SKU      string  `json:"sku"`
	Name     string  `json:"name"`
	Quantity int     `json:"quantity"`
	Price    float64 `json:"price"`
	Gift     bool    `json:"gift"`
	Tax      struct {
		Rate float64 `json:"rate"`
		Code string  `json:"code"`
	} `json:"tax"`
	Tags []string `json:"tags"`
}

// receipt reads an order, and returns the response for it.
func receipt(body io.Reader, items []byte) []byte {
	var order struct {
		Amount int    `json:"amount"`
		Items  []item `json:"items"`
	}
	if err := json.NewDecoder(body).Decode(&order); err != nil {
		log.Fatal(err)
	}
	response := fmt.Appendf(nil, `{"amount":%d,"note":"%s"`, order.Amount, note)
	if items != nil {
		response = append(append(response, `,"items":`...), items...)
	}
	return append(response, '}')
}

func respond(w http.ResponseWriter, body []byte) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	w.WriteHeader(http.StatusCreated)
	w.Write(body)
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
