package gateway

import (
	"net/http"

	"github.com/onced/onced/internal/protect"
)

// noteInnerRefusal logs a response with which a middleware in the service refuses a key or a guard that is in use. If that is
// the gateway's own, no request can ever pass, and neither side can see why.
func (o *operation) noteInnerRefusal(resp *http.Response) {
	if resp.StatusCode != http.StatusConflict {
		return
	}
	outcome, reported := protect.ReportedOutcome(resp.Header)
	isRefusal := reported && (outcome == protect.Unknown || outcome == protect.NotExecuted && o.policy.IsGuarded())
	if isRefusal && o.g.logLimit.due(o.policy.Match, "inner refusal") {
		o.log.Warn("gateway: the upstream refused a request as onced's middleware does; if it refuses all, give the middleware its own scope, and keep the guard in only one of the two",
			"route", o.policy.Match)
	}
}
