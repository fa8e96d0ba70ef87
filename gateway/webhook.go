package gateway

import (
	"net/http"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/protect"
)

// This file has the responses for senders of events (contract.Contract.Acknowledges). A sender reads only the status: it
// forgets an event after a 2xx, and some follow a redirect to a page that responds with one. So it gets a 2xx if and only
// if the event was processed, and never a redirect.

// acknowledge corrects the status of a response whose outcome is known, if a sender would draw the wrong conclusion
// from it.
func (o *operation) acknowledge(r *response) {
	switch ct := o.policy.Contract; {
	case !ct.Acknowledges:
	case r.outcome == protect.Executed:
		r.status, r.store = ct.ExecutedStatus(r.status), true
	case r.outcome == protect.NotExecuted && (r.status < 400 || r.status == http.StatusTooEarly || r.status == http.StatusTooManyRequests):
		r.status = http.StatusServiceUnavailable
		delete(r.header, "Location")
		if r.header["Retry-After"] == nil {
			r.header.Set("Retry-After", "1")
		}
	}
}

// misleadsSender reports whether a sender must get outcome_unknown instead of a response. Such a response must not
// be streamed, because that would send its status.
func (o *operation) misleadsSender(r *response) bool {
	return o.policy.Contract.Acknowledges && protect.Misleads(r.status, r.outcome, o.attempt > 1 && o.policy.OnLapse == onced.Retry)
}

// acknowledgeAgain responds to the delivery of a processed event whose response was not kept.
func (o *operation) acknowledgeAgain(rec onced.Record) {
	h := http.Header{}
	o.observe(Replayed, http.StatusOK)
	o.client.mark(http.StatusOK, h, true, rec.ExpiresAt)
	o.client.send(http.StatusOK, h, nil)
}

// refuseStoredFailure responds to the delivery of an event whose record has a status other than a 2xx, for example from
// before the route had its contract. Nobody knows whether that event was processed, and only an operator can remove a
// completed record.
func (o *operation) refuseStoredFailure(rec onced.Record) {
	o.recordLog(rec).Warn("gateway: the stored response of an event is not a 2xx, so its deliveries get 503; "+
		"if the event was not processed, remove the key with onced keys forget", "status", rec.Response.Status, o.consoleLink())
	p := &onced.Problem{Code: onced.CodeOutcomeUnknown}
	p.AdviseUnknown(0, 0)
	o.refuse(p)
}
