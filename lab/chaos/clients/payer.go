package clients

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"sync"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/chaos/history"
	"github.com/onced/onced/lab/chaos/internal/billing"
)

const (
	billPause = 150 * time.Millisecond
	// rushedBillPause applies while the service has a fault. It results in three times the bills that an overloaded
	// service can handle.
	rushedBillPause = time.Second / 60
	// billsPerGateway is how many bills in a row begin at one gateway, so that its breaker sees enough of them.
	billsPerGateway = 150
	billAccounts    = 7
	triesPerBill    = 3
)

// requestFaults are the faults of single requests, which can meet any fault of the cluster.
var requestFaults = []billing.Fault{billing.ErrorBefore, billing.ErrorAfter, billing.Late, billing.Hang}

// BillPrefix returns the prefix of the keys for a route of package billing.
func (c *Clients) BillPrefix(route string) string { return c.Prefix + "-bill-" + route + "-" }

func newBill(prefix, route string, n int) history.Bill {
	return history.Bill{Key: fmt.Sprint(prefix, n), Account: fmt.Sprint("payer", n%billAccounts), Route: route}
}

// payer sends new bills at a steady rate, however slow the service is. It retries even against the gateway's advice.
func (c *Clients) payer(ctx context.Context, _ int, random *rand.Rand) {
	var running sync.WaitGroup
	defer running.Wait()
	firstGateway := random.IntN(len(c.Gateways))
	for n := 0; c.Billing != nil && ctx.Err() == nil; n++ {
		route := billing.Routes[n%len(billing.Routes)]
		bill := newBill(c.BillPrefix(route), route, n)
		c.History.Add(func(h *history.History) { h.Bills = append(h.Bills, bill) })
		var fault billing.Fault
		if random.IntN(4) == 0 {
			fault = requestFaults[random.IntN(len(requestFaults))]
		}
		retryPause := upTo(random, billing.LookupAfter)
		running.Go(func() {
			for try := 0; try < triesPerBill && ctx.Err() == nil; try++ {
				r := c.sendBill(bill, firstGateway+n/billsPerGateway+try/2, fault)
				c.addBillResponse(r)
				if isPaid(r) {
					return
				}
				fault = ""
				harness.Sleep(ctx, retryPause)
			}
		})
		if c.Billing.Fault() == "" {
			harness.Sleep(ctx, billPause)
		} else {
			harness.Sleep(ctx, rushedBillPause)
		}
	}
}

func isPaid(r history.BillResponse) bool {
	return r.Status == http.StatusCreated || r.Code == string(onced.CodeGuardDone)
}

func (c *Clients) sendBill(bill history.Bill, gateway int, fault billing.Fault) history.BillResponse {
	ctx, cancel := context.WithTimeout(context.Background(), orderTimeout)
	defer cancel()
	url := c.Gateways[gateway%len(c.Gateways)] + "/bills/" + bill.Key + "/" + bill.Route
	header := http.Header{onced.KeyHeader: {bill.Key}, "X-Account": {bill.Account}, billing.FaultHeader: {string(fault)}}
	r := c.send(ctx, http.MethodPost, url, header, object{"bill": bill.Key})
	result := history.BillResponse{Bill: bill, Charges: c.Billing.Bill(bill.Key).Charges, At: c.History.Now()}
	if r.err == nil {
		result.Status, result.Code, result.Retry = r.status, r.Code, r.Retry
	}
	if result.Status == http.StatusCreated {
		result.Body = string(r.raw)
	}
	return result
}

func (c *Clients) addBillResponse(r history.BillResponse) {
	c.History.Add(func(h *history.History) { h.BillResponses = append(h.BillResponses, r) })
}

// AddBills adds count bills for each route to the history, and returns them. It does not send them.
func (c *Clients) AddBills(group string, routes []string, count int) (bills []history.Bill) {
	for _, route := range routes {
		for n := range count {
			bills = append(bills, newBill(c.BillPrefix(route)+group+"-", route, n))
		}
	}
	c.History.Add(func(h *history.History) { h.Bills = append(h.Bills, bills...) })
	return bills
}

// RepeatBills calls PayBills for every bill. Run must have returned.
func (c *Clients) RepeatBills() { c.PayBills(c.History.Bills) }

// PayBills sends each bill until it is paid or settleTimeout has passed.
func (c *Clients) PayBills(bills []history.Bill) {
	if len(bills) == 0 {
		return
	}
	deadline := time.Now().Add(settleTimeout)
	harness.RunLoad(context.Background(), harness.LoadOptions{Callers: 32, Count: len(bills)}, func(_ context.Context, _, i int) error {
		for gateway := i; ; gateway++ {
			r := c.sendBill(bills[i], gateway, "")
			r.Last = isPaid(r) || time.Now().After(deadline)
			c.addBillResponse(r)
			if r.Last {
				return nil
			}
			time.Sleep(200 * time.Millisecond)
		}
	})
}
