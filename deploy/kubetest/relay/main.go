// Relay is the HTTP proxy through which TestGuide sends requests from inside the cluster. It responds with 502 if it
// gets no response.
package main

import (
	"cmp"
	"flag"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"time"
)

func main() {
	addr := flag.String("addr", "127.0.0.1:3000", "the listen address")
	upstream := flag.String("upstream", "", "the host that gets all requests, instead of the one in their URL")
	flag.Parse()
	log.Fatal(http.ListenAndServe(*addr, &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			r.Out.URL.Scheme, r.Out.URL.Host = "http", cmp.Or(*upstream, r.In.Host)
		},
		Transport: &http.Transport{
			DisableKeepAlives:     true, // On a reused connection, net/http would retry requests by itself.
			DialContext:           (&net.Dialer{Timeout: 5 * time.Second}).DialContext,
			ResponseHeaderTimeout: 55 * time.Second, // more than the gateway's wait plus its request_timeout
		},
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			http.Error(w, "no response: "+err.Error(), http.StatusBadGateway)
		},
	}))
}
