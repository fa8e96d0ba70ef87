//go:build e2e && linux

package frameworks

import (
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/internal/harness"
)

// purchase sends the requests for one order, and checks the results. Its methods take short names for the keys.
type purchase struct {
	*testing.T
	site
	order  string
	route  string           // for clicks that name none
	clicks map[string]click // by the name of the key; one that is missing charges
	firsts map[string]reply // the responses of the handler
}

func (p *purchase) key(name string) string { return p.order + "-" + name }
func (p *purchase) ledger() ledger         { return p.bank.read(p.order) }

func (p *purchase) click(name string) reply {
	c := p.clicks[name]
	if c.route == "" {
		c.route = p.route
	}
	return p.send(p.Context(), p.order, p.key(name), c)
}

// follow repeats a request while it gets one of the refusals in waits. It returns the last reply, and how many actions and
// lookups that request has caused.
func (p *purchase) follow(name string, waits ...string) (got reply, actions, lookups int) {
	p.Helper()
	for deadline := time.Now().Add(timeout); ; time.Sleep(time.Second) {
		before := p.ledger()
		got = p.click(name)
		after := p.ledger()
		actions, lookups = after.actions-before.actions, after.lookups-before.lookups
		if strings.Contains(got.body, private) {
			p.Fatalf("%s got the response of the lookup: %s", name, got)
		}
		if !slices.Contains(waits, got.summary()) || actions > 0 || time.Now().After(deadline) {
			return got, actions, lookups
		}
	}
}

// runs checks that the handler runs after one lookup, and that the client gets one of the summaries.
func (p *purchase) runs(name string, want ...string) {
	p.Helper()
	got, actions, lookups := p.follow(name)
	if p.firsts[name] = got; !slices.Contains(want, got.summary()) || actions == 0 || lookups != 1 {
		p.Fatalf("%s got %s after %d actions and %d lookups, want %q from the handler after 1 lookup", name, got, actions, lookups, want)
	}
}

// pays checks that a key is charged, and that its receipt replays. Until then, it can get the refusals in waits.
func (p *purchase) pays(name string, waits ...string) {
	p.Helper()
	got, actions, lookups := p.follow(name, waits...)
	if p.firsts[name] = got; !got.isReceipt(p.key(name)) || actions != 1 || lookups != 1 {
		p.Fatalf("%s got %s after %d actions and %d lookups, want its receipt after 1 of each", name, got, actions, lookups)
	}
	p.replays(name)
}

// replays checks that a key gets its first response again, without a lookup.
func (p *purchase) replays(name string) {
	p.Helper()
	got, actions, lookups := p.follow(name)
	isMarked := got.header.Get("Idempotency-Replayed") == "true" || p.clicks[name].route == "job"
	if want := p.firsts[name]; got.status != want.status || got.body != want.body || !isMarked || actions+lookups > 0 {
		p.Fatalf("%s got %s after %d actions and %d lookups, want only a replay of %s", name, got, actions, lookups, want)
	}
}

// refused checks that a key runs nothing, and learns nothing of a charge. Until then, it can get the refusals in waits.
func (p *purchase) refused(name, want string, waits ...string) reply {
	p.Helper()
	got, actions, _ := p.follow(name, waits...)
	showsCharge := slices.ContainsFunc(p.ledger().charges, func(key string) bool {
		return key != p.key(name) && strings.Contains(got.body, key)
	})
	if got.summary() != want || actions > 0 || showsCharge {
		p.Fatalf("%s got %s (%s) after %d actions, want only %s", name, got.summary(), got, actions, want)
	}
	return got
}

// begin sends a request, and waits until it has reached a stage.
func (p *purchase) begin(name string, s stage) held {
	p.Helper()
	h := held{hold: p.bank.hold(p.T, s, p.order), replies: make(chan reply, 1)}
	go func() { h.replies <- p.click(name) }()
	select {
	case <-h.reached:
	case got := <-h.replies:
		p.Fatalf("%s ended before the stage %q: %s", name, s, got)
	}
	return h
}

func theFront(s site) *service { return s.front }
func theShop(s site) *service  { return s.shop }

// dies sends a request to another instance of the site, and kills one of its processes at a stage. It returns when the
// request was sent.
func (p *purchase) dies(name string, s stage, victim func(site) *service) time.Time {
	p.Helper()
	doomed := *p
	doomed.site = p.deploy(p.T, sequenceRoutes)
	sent := time.Now()
	h := doomed.begin(name, s)
	victim(doomed.site).crash()
	got, want := <-h.replies, "no response"
	if h.release(); doomed.front.Running() {
		want = "504 outcome_unknown same_key"
	}
	if got.summary() != want {
		p.Fatalf("%s got %s, want %s", name, got, want)
	}
	return sent
}

func (p *purchase) diesBeforeCharge(name string, victim func(site) *service) time.Time {
	p.Helper()
	p.bank.update(p.order, func(l *ledger) { l.loseNext = true })
	return p.dies(name, charging, victim)
}

// happens books an action that does not pass through onced.
func (p *purchase) happens(action string) {
	p.bank.update(p.order, func(l *ledger) { l.apply(action, p.key("elsewhere")) })
}

// lookupResponds replaces the responses to lookups. With 0 and "", they tell the truth again.
func (p *purchase) lookupResponds(status int, body string) {
	p.bank.update(p.order, func(l *ledger) { l.fakeStatus, l.fakeBody = status, body })
}

func (p *purchase) lookupSays(status string) { p.lookupResponds(http.StatusOK, statusBody(status)) }

// isolate gives the purchase its own node and processes.
func (p *purchase) isolate() {
	p.Helper()
	p.cluster = ownCluster(p.T, 1)
	p.site = p.deploy(p.T, payRoutes{"pay": withProof})
}

// wantWaited checks that an attempt from before a time can no longer be running.
func (p *purchase) wantWaited(since time.Time) {
	p.Helper()
	if d := time.Since(since); d < payTimeout {
		p.Fatalf("the order was paid after %s, while an earlier attempt could still charge", d)
	}
}

func (p *purchase) wantLog(of *harness.Process, text string) {
	p.Helper()
	eventually(p.T, func() error {
		log, err := os.ReadFile(of.Log)
		if err == nil && !strings.Contains(string(log), text) {
			return fmt.Errorf("%s lacks %q", of.Log, text)
		}
		return err
	})
}
