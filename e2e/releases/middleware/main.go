// This command forwards requests to a service through the net/http middleware. The tests also build it with the source
// of each release, so this file uses only what the first one offers.
package main

import (
	"flag"
	"log"
	"net/http"
	"net/http/httputil"
	"net/url"
	"time"

	"github.com/onced/onced/client"
)

// These functions add the routes that need a later release.
var (
	addFeatures   = func(mux *http.ServeMux, cluster *client.Client, service string, proxy http.Handler) {}
	addOperations = func(mux *http.ServeMux, cluster *client.Client, service string) {}
)

func main() {
	addr := flag.String("addr", "", "the address to listen on")
	node := flag.String("node", "", "the URL of a node")
	token := flag.String("token", "", "the token for the node")
	service := flag.String("service", "", "the address of the service")
	flag.Parse()

	cluster, err := client.New(client.Config{Nodes: []string{*node}, Token: *token})
	if err != nil {
		log.Fatal(err)
	}
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: *service})
	proxy.Transport = &http.Transport{DisableKeepAlives: true, DisableCompression: true}
	options := client.Options{Account: client.HeaderAccount("X-Account"), Lease: 24 * time.Hour}
	protected := client.Middleware(cluster, options)(proxy)
	options.Scope = func(r *http.Request) string { return r.URL.Path }

	mux := http.NewServeMux()
	mux.Handle("/", protected)
	mux.Handle("/scoped/", client.Middleware(cluster, options)(proxy))
	mux.Handle("/mounted/", http.StripPrefix("/mounted", protected))
	mux.HandleFunc("/parsed/", func(w http.ResponseWriter, r *http.Request) {
		r.FormValue("csrf") // reads the body, as a check for forged requests does
		protected.ServeHTTP(w, r)
	})
	addFeatures(mux, cluster, *service, proxy)
	addOperations(mux, cluster, *service)
	mux.HandleFunc("/readyz", func(http.ResponseWriter, *http.Request) {})
	log.Fatal(http.ListenAndServe(*addr, mux))
}
