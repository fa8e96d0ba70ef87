package cluster_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/routelist"
)

// TestOldGatewayIsReported sends reserves without a digest, as the gateways of fafb2f4 do.
func TestOldGatewayIsReported(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		ctx := c.t.Context()
		c.complete(c.reserve(payment("first", "A-1")), 201) // The cluster now has the level of guards.
		claim := func(name, setting string) routelist.RouteClaim {
			settings := []routelist.RouteSetting{{Name: setting, Value: "order"}}
			return routelist.RouteClaim{Route: routelist.Route{Name: name, Match: name, Settings: settings}, Purpose: routelist.ClaimUse}
		}
		claims := []routelist.RouteClaim{
			claim("POST /orders/{}/pay", routelist.SettingOncePer), claim("POST,PATCH /pay/*", routelist.SettingPays), claim("POST /refund", "scope"),
		}
		reported := func() bool {
			s := c.nodes[0].Status(ctx)
			s.Assess(time.Now())
			return s.Health == admin.Degraded && s.Members[0].Reports(admin.FindingOldGateway)
		}
		for i, step := range []struct {
			request string
			want    bool
		}{
			{"POST http://shop/refund", false},
			{"POST http://shop/orders/7", false},
			{"PUT http://shop/orders/7/pay", false},
			{"POST /orders/7/pay", false}, // from middleware
			{"POST https://shop/Orders/7/pay/ (X-Forwarded-Host: a)", true},
			{"PATCH http://shop/pay/a/b", true},
		} {
			if _, err := c.nodes[0].Routes().ClaimRoutes(ctx, claims); err != nil {
				c.t.Fatal(err)
			}
			r := onced.ReserveRequest{ID: id(fmt.Sprint(i)), Fingerprint: "f", Route: "POST /*", Request: step.request, Timeout: time.Second}
			c.complete(c.reserve(r), 201)
			if got := reported(); got != step.want {
				c.t.Errorf("%s: reported is %t", step.request, got)
			}
			if step.want {
				if time.Sleep(5*time.Minute + time.Second); reported() {
					c.t.Errorf("%s: the finding does not end", step.request)
				}
			}
		}
	})
}
