package verify

import (
	"bytes"
	"context"
	"net/http"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway"
	"github.com/onced/onced/gateway/contract"
	"github.com/onced/onced/internal/certificate"
)

const fixStale = "make sure that the gateway uses this file; SIGHUP reloads it"

// noResponse is the result of a check whose request failed.
func (r *run) noResponse(err error) Check {
	return result(Error, "no response from %s: %v", origin(r.first), certificate.Explain(err)).fix("check the URL, and that the gateway runs")
}

// checkProtected sends the first operation, and checks that the installed gateway handles it as the file says.
func (r *run) checkProtected(ctx context.Context) Check {
	var err error
	r.response, err = r.send(ctx, r.first, r.first.Body)
	if c, ok := r.judgeUnauthorized(r.response); ok && err == nil {
		return c
	}
	switch y := r.response; {
	case err != nil:
		return r.noResponse(err)
	case y.replayed(r.policy.Contract):
		return result(Error, "a new key got a replay, so the gateway takes the key from elsewhere").fix(fixStale)
	case y.problem(guardCodes):
		return result(Error, "a guard refused the sample with %s", y).fix("use an order that has no operation yet: %s", fixOrder)
	case y.marked(r.policy.Contract) && r.pays() && !r.policy.KeyOptional():
		return result(OK, "the gateway protects the request with %s; clients without a key need key: optional", r.policy.Match)
	case y.marked(r.policy.Contract):
		return result(OK, "the gateway protects the request with %s", r.policy.Match)
	case y.problem(""):
		return result(Error, "the gateway refused the request with %s", y).fix("remove that cause, and %s", fixStale)
	}
	switch _, reached := r.gatewayPage(ctx); {
	case !reached:
		return result(Error, "the response %s did not come through a gateway", r.response).fix("send requests to the gateway, and let proxies forward to it, not to the service")
	case !r.response.succeeded():
		return result(Error, "the response %s is not marked as protected", r.response).fix("correct the sample, and %s", fixStale)
	}
	return result(Error, "the running gateway let the request pass unprotected").fix(fixStale)
}

// gatewayPage requests a page that every gateway has from the sample's address, and reports whether a gateway has responded.
func (r *run) gatewayPage(ctx context.Context) (reply, bool) {
	y, err := r.getPage(ctx, contract.ProblemPath)
	return y, err == nil && bytes.Contains(y.body, []byte(onced.CodeConflict))
}

// getPage requests one of the gateway's own pages.
func (r *run) getPage(ctx context.Context, path string) (reply, error) {
	page := r.first.Request.Clone(ctx)
	page.Method, page.URL.Path, page.URL.RawPath, page.URL.RawQuery = http.MethodGet, path, "", ""
	return r.send(ctx, &gateway.Trial{Request: page}, nil)
}

// checkSameLookup checks that the gateway has the file's lookup, which the other checks test.
func (r *run) checkSameLookup(ctx context.Context) Check {
	switch y, err := r.getPage(ctx, gateway.LookupsPath+r.policy.LookupDigest()); {
	case err != nil:
		return r.noResponse(err)
	case y.status == http.StatusNoContent:
		return result(OK, "the running gateway has the lookup of this file")
	case y.status == http.StatusConflict:
		return result(Error, "the running gateway has another pays, lookup, lookup_after, timeout, or lookup_by_account than this file").fix(fixStale)
	}
	return result(Skipped, "the running gateway does not say which lookup it has").fix("upgrade it, and let proxies forward /.onced/ to it")
}

// checkOperation checks that the sample is suitable. A rejected one would prove nothing about the lookup.
func (r *run) checkOperation(context.Context) Check {
	if !r.response.succeeded() {
		return result(Error, "the sample failed with %s", r.response).fix("use a sample that the service carries out; if it is one, see the logs of the service and the gateway")
	}
	return result(OK, "the service responded with %d", r.response.status)
}

func (r *run) checkDuplicate(ctx context.Context) Check {
	y, err := r.send(ctx, r.first, r.first.Body)
	switch c := r.policy.Contract; {
	case err != nil:
		return r.noResponse(err)
	case r.policy.OmitsResponse && (y.problem(string(onced.CodeResponseNotKept)) || c.Acknowledges && y.replayed(c) && len(y.body) == 0):
		return result(OK, "it did not run again, and only its status was stored")
	case y.problem(string(onced.CodeResponseNotKept)):
		return result(Warning, "it did not run again, but the first response was not kept").
			fix("add status %d to store, raise max_response, or let the service send a Content-Length", r.response.status)
	case y.problem(""):
		return result(Error, "it got %s instead of a replay", y).fix("see the gateway's log, and let no proxy change the request")
	case !y.replayed(c):
		return result(Error, "it reached the service again").
			fix("send Onced-Outcome: not-executed only if nothing happened, raise retention, and give all gateways the same cluster and secret")
	case r.policy.OmitsResponse:
		return result(Error, "it got a stored response, although this file has omit_response").fix(fixStale)
	case y.status != r.response.status || !bytes.Equal(y.body, c.EditReplay(r.response.header.Clone(), r.response.body)):
		return result(Error, "the replay %s differs from the first response", y).fix("let no proxy in front of the gateway change or cache responses")
	}
	return result(OK, "it got the first response again")
}

// checkAccounts sends the second account's operation, which has the same key as the first.
func (r *run) checkAccounts(ctx context.Context) Check {
	if r.policy.CanProbe() && r.results[lookupAfter].passed() { // Only now can the lookup show whether it confuses the accounts.
		r.otherBefore = lookUp(ctx, r.other)
	}
	y, err := r.send(ctx, r.other, r.other.Body)
	r.otherResponse = y
	switch c := r.policy.Contract; {
	case err != nil:
		return r.noResponse(err)
	case y.replayed(c) || y.problem(string(onced.CodeConflict)):
		return result(Error, "the second account shares the keys of the first, and got %s", y).
			fix("set account to what tells the accounts apart, and make sure that the gateway uses this file")
	case y.problem(guardCodes):
		return result(Skipped, "a guard refused the second account's request with %s", y).fix("use an order that has no operation yet: %s", fixOrder)
	case y.problem("") || !y.marked(c):
		return result(Skipped, "the second account's request did not reach the service: %s", y).fix("correct --other-account")
	case !y.succeeded():
		return result(Skipped, "the service rejected the second account's request with %s", y).fix("use a sample that both accounts can send; see --other-url")
	}
	return result(OK, "the same key is a new operation for the second account")
}
