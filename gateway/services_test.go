package gateway

import (
	"cmp"
	"context"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/lab/memnet"
	"github.com/onced/onced/lab/testenv"
)

// instance describes a gateway. Gateways with the same upstream have the same URL for it.
type instance struct{ service, secret, upstream string }

// startTill starts a service and its gateway, which claims its routes and has lookups in the background.
func startTill(t *testing.T, k *hookedKeeper, node onced.Keeper, i instance, c Config) *till {
	s := &till{t: t, log: newLogBuffer(), keeper: k, listener: memnet.Listen(), charged: map[[2]string]bool{}}
	service := &http.Server{Handler: s}
	go service.Serve(s.listener)
	t.Cleanup(func() { service.Close() })
	c.Service, c.Upstream, c.Tenant = i.service, "http://"+i.upstream, "header:X-Account"
	var err error
	s.g, err = New(c, Deps{
		Keeper: cmp.Or(node, onced.Keeper(k)), Routes: k.Routes(), Secret: []byte(strings.Repeat(i.secret, 32)),
		Dial: s.listener.Dial, Logger: slog.New(slog.NewTextHandler(s.log, nil)),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { stop(s.g) })
	synctest.Wait()
	return s
}

// nodeWithoutDigests lists records like release 1.1.0.
type nodeWithoutDigests struct{ onced.Keeper }

func (n nodeWithoutDigests) List(ctx context.Context, r onced.ListRequest) (onced.ListResult, error) {
	page, err := n.Keeper.List(ctx, r)
	for i := range page.Records {
		page.Records[i].RouteDigest = ""
	}
	return page, err
}

// TestWhoSettlesAKey leaves a key unknown at a gateway that then stops. A second one sees it on each path to a lookup.
func TestWhoSettlesAKey(t *testing.T) {
	for name, c := range map[string]struct {
		first, second instance
		settles       bool
	}{
		"other service":             {instance{"a", "1", "a"}, instance{"b", "2", "b"}, false},
		"other name, same secret":   {instance{"a", "1", "a"}, instance{"b", "1", "b"}, false},
		"other name, no secrets":    {instance{"a", "", "a"}, instance{"b", "", "b"}, false},
		"no names, other secret":    {instance{"", "1", "a"}, instance{"", "2", "b"}, false},
		"one name, other secret":    {instance{"", "1", "a"}, instance{"b", "2", "b"}, false},
		"sibling":                   {instance{"a", "1", "a"}, instance{"a", "1", "b"}, true},
		"sibling without names":     {instance{"", "1", "a"}, instance{"", "1", "b"}, true},
		"sibling with a new name":   {instance{"", "1", "a"}, instance{"a", "1", "b"}, true},
		"sibling that lacks a name": {instance{"a", "1", "a"}, instance{"", "1", "b"}, true},
	} {
		for _, path := range []string{"blocker", "blocker at an old node", "retry", "background"} {
			t.Run(name+"/"+path, func(t *testing.T) {
				testenv.InVirtualTime(t, func(t *testing.T) {
					k, config := newHookedKeeper(), Config{Routes: []Route{payWithLookup}}
					var node onced.Keeper
					key := "b"
					switch path {
					case "blocker at an old node":
						node = nodeWithoutDigests{k}
					case "retry":
						key = "a"
					case "background":
						config.ProbeHeaders = map[string]string{}
					}
					second := startTill(t, k, node, c.second, config)
					first := startTill(t, k, node, c.first, config)
					first.pay("a", "Status", "502").want(502)
					first.stop()
					time.Sleep(2 * routelist.ClaimMemory)
					if path != "background" {
						second.pay(key)
					}
					second.wantSettled(c.settles)
				})
			})
		}
	}
}

// wantSettled verifies whether the service was asked about the key a, and whether that is no longer unknown.
func (s *till) wantSettled(want bool) {
	s.t.Helper()
	rec, _ := s.keeper.Get(s.t.Context(), onced.GetRequest{ID: onced.ID{Tenant: "acme", Key: "a"}})
	s.mu.Lock()
	defer s.mu.Unlock()
	settled, asked := rec.State != onced.StateUnknown, len(s.lookups) > 0
	if settled != want || asked != want {
		s.t.Errorf("the key is %s after %d lookups, want settled: %t", rec.State, len(s.lookups), want)
	}
}

func TestKeyOfAServiceThatHasJustStarted(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		k, config := newHookedKeeper(), Config{Routes: []Route{payWithLookup}}
		second := startTill(t, k, nil, instance{"b", "2", "b"}, config)
		startTill(t, k, nil, instance{"a", "1", "a"}, config).pay("a", "Status", "502").want(502)
		second.pay("b").unknown(onced.RetrySameKey)
		second.wantSettled(false)
	})
}

func TestRenamedServiceSettlesOnceItsOldNameIsGone(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		k, config := newHookedKeeper(), Config{Routes: []Route{payWithLookup}}
		old := startTill(t, k, nil, instance{"a", "1", "a"}, config)
		old.pay("a", "Status", "502", "Charges", "no").want(502)
		old.stop()
		renamed := startTill(t, k, nil, instance{"b", "1", "a"}, config)
		time.Sleep(time.Minute)
		renamed.wantSettled(false)
		time.Sleep(time.Minute)
		renamed.wantSettled(true)
	})
}

func TestWarningAboutASharedName(t *testing.T) {
	elsewhere := func(r *Route) { r.Match = "POST /tickets/{order}/pay" }
	inTurn := with(payOnce, func(r *Route) { r.OncePer, r.OneAtATime = nil, &Guard{Label: "order", Name: "payment"} })
	for name, c := range map[string]struct {
		service       string
		first, second Route
		warnings      int
	}{
		"orders":           {"b", paysRoute(), paysRoute(elsewhere), 1},
		"guards":           {"b", payOnce, payOnce, 1},
		"order and guard":  {"b", paysRoute(), inTurn, 0},
		"one at a time":    {"b", inTurn, with(inTurn, elsewhere), 1},
		"other guard":      {"b", payOnce, with(payOnce, elsewhere), 0},
		"the same service": {"a", paysRoute(), paysRoute(elsewhere), 0},
	} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) {
				k := newHookedKeeper()
				first := startTill(t, k, nil, instance{"a", "1", "a"}, Config{Routes: []Route{c.first}})
				second := startTill(t, k, nil, instance{c.service, "1", "b"}, Config{Routes: []Route{c.second}})
				unrelated := startTill(t, k, nil, instance{"c", "1", "c"}, Config{Routes: []Route{{Match: "POST /mail"}}})
				time.Sleep(5 * time.Minute)
				for s, want := range map[*till]int{first: c.warnings, second: c.warnings, unrelated: 0} {
					if strings.Count(s.log.String(), "share the name") != want {
						t.Errorf("want %d warnings in\n%s", want, s.log)
					}
				}
			})
		})
	}
}
