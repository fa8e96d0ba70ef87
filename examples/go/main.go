// A shop without any protection of its own: every request that reaches its payment route is a new
// charge. The gateway in front of it lets each order be paid once.
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"net/http"
	"slices"
	"strings"
	"sync"
)

type Payment struct {
	Card   string `json:"card"`
	Amount int    `json:"amount"`
	Email  string `json:"email"`
}

type Charge struct {
	ID     string `json:"id"`
	Order  string `json:"order"`
	Amount int    `json:"amount"`
}

var (
	mu      sync.Mutex
	charges []Charge // plays your payment provider, until a restart
)

func main() {
	http.HandleFunc("POST /orders/{order}/pay", pay)
	http.HandleFunc("GET /orders/{order}/payment", paymentStatus)
	log.Fatal(http.ListenAndServe("127.0.0.1:3000", nil))
}

func pay(w http.ResponseWriter, r *http.Request) {
	var payment Payment
	if err := json.NewDecoder(r.Body).Decode(&payment); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	if payment.Card != "4242424242424242" {
		http.Error(w, "the card was declined", http.StatusPaymentRequired)
		return
	}

	mu.Lock()
	charge := Charge{ID: fmt.Sprintf("ch_%d", len(charges)+1), Order: r.PathValue("order"), Amount: payment.Amount}
	charges = append(charges, charge)
	mu.Unlock()

	domain := strings.Split(payment.Email, "@")[1] // panics if the address is missing
	log.Printf("%s: sending a receipt to %q", charge.ID, domain)
	w.WriteHeader(http.StatusCreated)
	json.NewEncoder(w).Encode(charge)
}

// paymentStatus responds to the gateway before each attempt to pay.
func paymentStatus(w http.ResponseWriter, r *http.Request) {
	status := "unpaid"
	mu.Lock()
	if slices.ContainsFunc(charges, func(c Charge) bool { return c.Order == r.PathValue("order") }) {
		status = "paid"
	}
	mu.Unlock()
	json.NewEncoder(w).Encode(map[string]string{"status": status})
}
