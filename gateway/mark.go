package gateway

import (
	"github.com/onced/onced"
	"github.com/onced/onced/protect"
)

// This file stores what guards cannot tell from the status of a response: whether its operation had an effect (spec §3.16).
// Replays do not contain the mark, because clientHeader removes it.

// marked adds a mark, which can be "", to a response for the operation's record if that can have labels.
func (o *operation) marked(r *onced.Response, mark string) *onced.Response {
	if mark != "" && (o.policy.HasLabels() || o.hadLabels) {
		r.Headers = append(r.Headers, onced.Header{Name: onced.OutcomeHeader, Value: mark})
	}
	return r
}

// followGuard handles a redirect that asks the client to repeat a request with once_per at another URL. Nothing has
// happened here, so a stored redirect must not block the request there. But if no guard applies there, the stored
// redirect is all that stops a new key.
func (o *operation) followGuard(r *response) {
	switch match, _ := o.matchLocation(r.header.Get("Location")); {
	case match.Policy.HasOncePer():
		r.mark = onced.OutcomeDeclined
	case r.outcome == protect.NotExecuted && o.g.logLimit.due(o.policy.Match, "unguarded redirect"):
		o.log.Warn("gateway: the upstream redirects a request with once_per to a path without that guard, where a new key can run the operation again; "+
			"give the route of that path the guard too", "route", o.policy.Match)
	}
}
