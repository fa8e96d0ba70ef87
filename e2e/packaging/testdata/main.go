// This program sends one request to a protected handler, and prints the response.
package main

import (
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"

	"github.com/onced/onced/client"
)

func main() {
	cluster, err := client.New(client.Config{})
	if err != nil {
		log.Fatal(err)
	}
	once := client.Middleware(cluster, client.Options{Account: client.SingleAccount("default")})
	charge := once(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Println("charging the card")
		fmt.Fprint(w, "ch_1")
	}))

	request := httptest.NewRequest(http.MethodPost, "/charge", nil)
	request.Header.Set("Idempotency-Key", "order-42")
	response := httptest.NewRecorder()
	charge.ServeHTTP(response, request)
	fmt.Println(response.Body)
}
