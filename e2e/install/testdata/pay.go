// This program pays one order at the provider, and prints the receipt.
package main

import (
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"strings"

	"github.com/onced/onced/client"
)

func main() {
	cluster, err := client.New(client.Config{})
	if err != nil {
		log.Fatal(err)
	}
	provider, err := url.Parse(os.Getenv("PROVIDER"))
	if err != nil {
		log.Fatal(err)
	}
	protect := client.Middleware(cluster, client.Options{Account: client.SingleAccount("default")})
	request := httptest.NewRequest(http.MethodPost, "/charge", strings.NewReader(`{"order":"go","amount":1299}`))
	request.Header.Set("Idempotency-Key", "go")
	response := httptest.NewRecorder()
	protect(httputil.NewSingleHostReverseProxy(provider)).ServeHTTP(response, request)
	fmt.Println(response.Body)
}
