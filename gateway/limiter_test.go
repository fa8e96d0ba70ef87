package gateway

import (
	"fmt"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/routes"
)

func TestFullRouteAndAnotherAccount(t *testing.T) {
	for name, c := range map[string]struct {
		limit    routes.Count
		accounts int // that hold the slots
		served   bool
	}{
		"one account has filled the default":    {"", 1, true},
		"a few accounts have":                   {"", 8, true},
		"each slot has an account of its own":   {"", 1024, false},
		"an explicit limit equals that default": {"1024", 1, false},
	} {
		t.Run(name, func(t *testing.T) {
			u := startBlockingUpstream(t, "first")
			gw := startGateway(t, u.upstream, Deps{}, Route{Match: "POST /charge", MaxConcurrent: c.limit})
			slots := gw.g.config.Load().limiters["POST /charge"]
			for i := range 1024 {
				slots.acquire(fmt.Sprint(i % c.accounts))
			}
			if !c.served {
				gw.send(charge("new", "x")).expect(t, 503, onced.CodeUnavailable)
				return
			}
			gw.send(charge("new", "x")).expect(t, 201, "")
			<-u.started
			first := gw.dial(charge("first", "x"))
			<-u.started
			gw.send(charge("second", "x")).expect(t, 503, onced.CodeUnavailable)
			u.responses["first"] <- created
			gw.read(first).expect(t, 201, "")
		})
	}
}
