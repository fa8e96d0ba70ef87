package vectors_test

import (
	"context"
	"strconv"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/client/clienttest"
)

// payment is the option pays.
type payment struct {
	Order  any
	Name   string
	Proof  bool
	Lookup action
}

// in returns the payment with an order that only this case uses. Its lookup adds itself to asks.
func (p *payment) in(s *scenario, asks *[]string) client.Payment {
	if p == nil {
		return client.Payment{}
	}
	pays := client.Payment{Order: []string{s.key}, Proof: p.Proof}
	if p.Order != nil {
		pays.Order = partsOf(p.Order)
	}
	if p.Name != "" {
		pays.Name = s.key + p.Name
	}
	pays.Lookup = func(context.Context, []string) (onced.OrderStatus, error) {
		s.mu.Lock()
		defer s.mu.Unlock()
		*asks = append(*asks, "order")
		result, err := p.Lookup.do()
		status, _ := result.(string)
		return onced.OrderStatus(status), err
	}
	return pays
}

func partsOf(order any) (parts []string) {
	switch order := order.(type) {
	case string:
		return []string{order}
	case float64:
		return []string{strconv.FormatFloat(order, 'f', -1, 64)}
	}
	for _, part := range order.([]any) {
		parts = append(parts, partsOf(part)...)
	}
	return parts
}

func TestOrdersInMemory(t *testing.T) {
	runOperations(t, "orders.json", "memory", clienttest.NewMemoryClient())
}
