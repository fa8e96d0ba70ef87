//go:build e2e && linux

package mistakes

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
)

// This file has the service and the clients of these tests.

// payment is an operation of one account. Its key is unique among the account's payments.
type payment struct{ account, path, key string }

// payments returns ten payments of one account.
func payments(path, prefix string) (list []payment) {
	for i := range 10 {
		list = append(list, payment{"ann", path, fmt.Sprint(prefix, "-", i)})
	}
	return list
}

// send sends the payment once. It has what each setting of a route needs to identify it.
func (p payment) send(g *harness.Node) rig.Reply {
	body := fmt.Sprintf(`{"order":%q,"amount":1.0,"note":"n"}`, p.key)
	r, err := http.NewRequest(http.MethodPost, "http://"+g.Gateway+p.path, io.NopCloser(strings.NewReader(body))) // net/http cannot repeat it
	if err != nil {
		return rig.Reply{Err: err}
	}
	r.ContentLength = int64(len(body))
	r.Header = http.Header{"Content-Type": {"application/json"}, "Idempotency-Key": {p.key},
		"X-Account": {p.account}, "Authorization": {"Bearer " + p.account}}
	got, err := rig.GatewayClient.Do(r)
	if err != nil {
		return rig.Reply{Err: err}
	}
	defer got.Body.Close()
	text, err := io.ReadAll(got.Body)
	return rig.Reply{Err: err, Status: got.StatusCode, Header: got.Header, Body: string(text)}
}

// receipt is the response to the first charge for the payment.
func (p payment) receipt() string { return fmt.Sprintf("charge 1 for %s of %s", p.key, p.account) }

// settle repeats the payment, on one gateway after the other, until a response is final.
func (p payment) settle(gateways ...*harness.Node) rig.Reply {
	end := time.Now().Add(rig.Timeout)
	for i := rig.Choices.IntN(len(gateways)); ; i++ {
		r := p.send(gateways[i%len(gateways)])
		if open := r.Err != nil || r.Status >= 500 || r.Advice() == "same_key"; !open || time.Now().After(end) {
			return r
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// bank is a service that charges for each POST request, and counts. Its lookups are:
//
//	GET /charges/{key}  finds the charges of the request's account
//	GET /anyone/{key}   finds those of all accounts
//
// All other paths have an HTML page.
type bank struct {
	*httptest.Server
	t *testing.T

	mu       sync.Mutex
	charges  map[payment]int // without the path
	lookups  map[string]int  // by key
	failing  map[string]bool // the keys whose lookups fail
	dropped  map[string]bool // the keys whose next request is cut off before the charge
	slow     map[string]bool // the keys whose first request gets no response
	finishAt time.Time       // from then on, lookups find the slow charges; they fail while it is zero
}

func newBank(t *testing.T) *bank {
	b := &bank{t: t, charges: map[payment]int{}, lookups: map[string]int{}, failing: map[string]bool{}, dropped: map[string]bool{}, slow: map[string]bool{}}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /", b.charge)
	mux.HandleFunc("GET /charges/{key}", func(w http.ResponseWriter, r *http.Request) { b.lookUp(w, r.PathValue("key"), accountOf(r)) })
	mux.HandleFunc("GET /anyone/{key}", func(w http.ResponseWriter, r *http.Request) { b.lookUp(w, r.PathValue("key"), "") })
	mux.HandleFunc("GET /", func(w http.ResponseWriter, r *http.Request) {
		b.locked(func() { b.lookups[r.URL.Path]++ })
		io.WriteString(w, "<!DOCTYPE html><title>Shop</title>")
	})
	b.Server = httptest.NewServer(mux)
	t.Cleanup(func() { b.CloseClientConnections(); b.Close() })
	return b
}

func accountOf(r *http.Request) string {
	return cmp.Or(r.Header.Get("X-Account"), strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer "), "nobody")
}

func (b *bank) locked(f func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	f()
}

func (b *bank) charge(w http.ResponseWriter, r *http.Request) {
	var body struct{ Order string }
	if text, _ := io.ReadAll(r.Body); json.Unmarshal(text, &body) != nil {
		panic(http.ErrAbortHandler) // The gateway was killed while it sent the request.
	}
	p := payment{account: accountOf(r), key: body.Order}
	b.mu.Lock()
	if b.dropped[p.key] {
		delete(b.dropped, p.key)
		b.mu.Unlock()
		panic(http.ErrAbortHandler)
	}
	b.charges[p]++
	n, slow := b.charges[p], b.slow[p.key]
	b.mu.Unlock()
	if slow && n == 1 {
		<-r.Context().Done()
		return
	}
	w.WriteHeader(http.StatusCreated)
	fmt.Fprintf(w, "charge %d for %s of %s", n, p.key, p.account)
}

// lookUp responds to a lookup. An empty account stands for all.
func (b *bank) lookUp(w http.ResponseWriter, key, account string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.lookups[key]++
	var found *payment
	for p := range b.charges {
		if p.key == key && p.account == cmp.Or(account, p.account) {
			found = &p
		}
	}
	switch {
	case b.failing[key], found != nil && b.slow[key] && b.finishAt.IsZero():
		w.WriteHeader(http.StatusInternalServerError)
	case found == nil, b.slow[key] && time.Now().Before(b.finishAt):
		w.Header().Set("Onced-Outcome", "not-executed")
		w.WriteHeader(http.StatusNotFound)
	default:
		w.Header().Set("Onced-Original-Status", "201")
		io.WriteString(w, found.receipt())
	}
}

func (b *bank) count(p payment) (n int) {
	b.locked(func() { n = b.charges[payment{account: p.account, key: p.key}] })
	return n
}

// startSlow sends payments that stay in flight at the bank until finishSlow.
func (b *bank) startSlow(list []payment, gateways ...*harness.Node) {
	b.t.Helper()
	var sending sync.WaitGroup
	for i, p := range list {
		b.locked(func() { b.slow[p.key] = true })
		sending.Go(func() {
			for b.count(p) == 0 && b.t.Context().Err() == nil {
				p.send(gateways[i%len(gateways)])
				_ = harness.Sleep(b.t.Context(), 100*time.Millisecond)
			}
		})
	}
	b.t.Cleanup(func() { b.CloseClientConnections(); sending.Wait() })
	rig.Eventually(b.t, func() error {
		if slices.ContainsFunc(list, func(p payment) bool { return b.count(p) == 0 }) {
			return errors.New("a slow payment has not reached the bank")
		}
		return nil
	})
}

// finishSlow commits the slow payments as late as a route allows for those that began at the given time. Until then,
// lookups do not find them.
func (b *bank) finishSlow(began time.Time) {
	b.locked(func() { b.finishAt = began.Add(2 * routeTime) })
}

// wantOnce settles payments. Each must get the receipt of its only charge.
func (b *bank) wantOnce(t *testing.T, list []payment, gateways ...*harness.Node) {
	t.Helper()
	var mu sync.Mutex
	wrong := map[string][]string{}
	harness.RunLoad(t.Context(), harness.LoadOptions{Callers: 10, Count: len(list)}, func(_ context.Context, _, i int) error {
		p := list[i]
		r := p.settle(gateways...)
		mu.Lock()
		defer mu.Unlock()
		if fault := b.judge(p, r); fault != "" {
			wrong[fault] = append(wrong[fault], fmt.Sprintf("%v: %s", p, r))
		}
		return nil
	})
	for _, fault := range slices.Sorted(maps.Keys(wrong)) {
		t.Errorf("%d of %d payments %s, for example %s", len(wrong[fault]), len(list), fault, wrong[fault][0])
	}
	if len(wrong) > 0 {
		t.FailNow()
	}
}

// judge returns what is wrong with the final response to a payment, or "".
func (b *bank) judge(p payment, r rig.Reply) string {
	switch {
	case b.count(p) > 1:
		return "were charged again"
	case r.Status == http.StatusCreated && b.count(p) == 0:
		return "succeeded without a charge"
	case r.Status != http.StatusCreated || r.Body != p.receipt():
		return "did not get their receipt"
	}
	return ""
}

// crowd makes new payments for two accounts, which use the same keys, and repeats earlier ones.
type crowd struct {
	bank     *bank
	gateways []*harness.Node
	cancel   context.CancelFunc
	done     sync.WaitGroup

	mu    sync.Mutex
	begun []payment
	paid  int
	wrong []string
}

func (b *bank) startCrowd(path string, gateways ...*harness.Node) *crowd {
	ctx, cancel := context.WithCancel(b.t.Context())
	c := &crowd{bank: b, gateways: gateways, cancel: cancel}
	for caller := range 16 {
		c.done.Go(func() {
			for i := 0; harness.Sleep(ctx, 50*time.Millisecond) == nil; i++ {
				c.pay(payment{[]string{"ann", "bob"}[caller%2], path, fmt.Sprint("order-", caller/2, "-", i)})
			}
		})
	}
	return c
}

func (c *crowd) pay(p payment) {
	c.mu.Lock()
	c.begun = append(c.begun, p)
	earlier := c.begun[rig.Choices.IntN(len(c.begun))]
	c.mu.Unlock()
	for _, p := range []payment{p, earlier} {
		r := p.settle(c.gateways...)
		if fault := c.bank.judge(p, r); fault != "" {
			c.mu.Lock()
			c.wrong = append(c.wrong, fmt.Sprintf("%v: %s", p, r))
			c.mu.Unlock()
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.paid++
}

// wait waits for 50 more payments.
func (c *crowd) wait() {
	c.bank.t.Helper()
	count := func() int { c.mu.Lock(); defer c.mu.Unlock(); return c.paid }
	want := count() + 50
	rig.Eventually(c.bank.t, func() error {
		if got := count(); got < want {
			return fmt.Errorf("%d payments are made, want %d", got, want)
		}
		return nil
	})
}

// stop ends the crowd, and repeats all its payments. Each must have been charged once, and always got its receipt.
func (c *crowd) stop() {
	t := c.bank.t
	t.Helper()
	c.cancel()
	c.done.Wait()
	if len(c.wrong) > 0 {
		t.Errorf("the clients got %d wrong responses, for example %s", len(c.wrong), c.wrong[0])
	}
	c.bank.wantOnce(t, c.begun, c.gateways...)
	t.Logf("%d payments were charged once", len(c.begun))
}
