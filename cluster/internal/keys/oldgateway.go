package keys

import (
	"fmt"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/logs"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/stored"
)

// oldGatewayMemory is how long the finding lasts after the last request of such a gateway, which is all that shows it.
const oldGatewayMemory = 5 * time.Minute

// oldGateways reports the gateways that claim no routes, and that run requests for which other gateways have a guard. They
// are not refused, because they may belong to another service.
type oldGateways struct {
	findings *logs.Findings

	mu  sync.Mutex
	end *time.Timer // nil before the first finding
}

// noteGranted examines a reserve that was granted.
func (k *Calls) noteGranted(r onced.ReserveRequest) {
	method, target, fromGateway := stored.GatewayRequest(r.Request)
	if !fromGateway || r.RouteDigest != "" || r.Timeout == 0 || r.Subject != nil {
		return
	}
	u, err := url.Parse(target)
	if err != nil {
		u = &url.URL{}
	}
	l := k.table.Meta().RouteList().Of(stored.ServiceName(r.Tenant))
	for i := range l.Routes {
		s := &l.Routes[i]
		guards := s.Status == routelist.RouteActive && s.IsGuarded() && (l.Running(s) || s.GuardedUntil > l.Now)
		if guards && (s.Match == r.Route || routeHas(s.Name, method, u.EscapedPath())) {
			k.oldGateways.report(s.Title())
			return
		}
	}
}

// routeHas reports whether a request belongs to the route with a name such as "POST,PATCH /orders/{}/*".
func routeHas(name, method, path string) bool {
	methods, pattern, _ := strings.Cut(name, " ")
	isSlash := func(r rune) bool { return r == '/' }
	want, got := strings.FieldsFunc(pattern, isSlash), strings.FieldsFunc(path, isSlash)
	if last := len(want) - 1; last >= 0 && want[last] == "*" {
		want, got = want[:last], got[:min(last, len(got))]
	}
	return slices.Contains(strings.Split(methods, ","), method) &&
		slices.EqualFunc(want, got, func(w, g string) bool { return w == "{}" || strings.EqualFold(w, g) })
}

func (o *oldGateways) report(route string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.end == nil {
		o.end = time.AfterFunc(oldGatewayMemory, func() { o.findings.Set(admin.FindingOldGateway, "") })
	}
	o.end.Reset(oldGatewayMemory)
	o.findings.Set(admin.FindingOldGateway, fmt.Sprintf("in the last %.0f minutes, a gateway of an earlier release has served %s without its guard, "+
		"so a paid order can be paid again: upgrade that gateway, and give it the guard; see docs/changes.md#guards", oldGatewayMemory.Minutes(), route))
}
