package verify

import (
	"context"
	"net/http"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway"
)

func (p *Plan) authorizes() bool { return !p.policy.Authorize.IsZero() }

// checkAuthorize checks that the gateway has the file's authorize. Such a gateway has protected the sample only after the
// service has accepted it, and has refused a call without credentials.
func (r *run) checkAuthorize(ctx context.Context) Check {
	switch y, err := r.getPage(ctx, gateway.AuthorizePath+r.Settings.AuthorizeDigest(r.policy)); {
	case err != nil:
		return r.noResponse(err)
	case y.status == http.StatusNoContent:
		return result(OK, "%s accepts the sample, but not a caller without credentials", r.policy.Authorize)
	case y.status == http.StatusConflict:
		return result(Error, "the running gateway has another authorize or account than this file").fix(fixStale)
	}
	return result(Error, "the running gateway does not confirm that it asks %s", r.policy.Authorize).fix("upgrade it, and let proxies forward /.onced/ to it")
}

// judgeUnauthorized explains a response to the sample that is not marked as protected, if authorize can be its cause.
func (r *run) judgeUnauthorized(y reply) (c Check, ok bool) {
	switch {
	case !r.authorizes() || y.marked(r.policy.Contract):
		return c, false
	case y.status == http.StatusUnauthorized || y.status == http.StatusForbidden:
		return result(Error, "the sample's credentials were refused with %s", y).fix("set --header to credentials that %s accepts", r.policy.Authorize), true
	case y.problem(string(onced.CodeUnavailable)):
		return result(Error, "the gateway refused the request with %s", y).
			fix("see the gateway's log; %s must respond with 200 to the sample, and with 401 without credentials", r.policy.Authorize), true
	}
	return c, false
}
