package verify

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway"
)

// guardCodes is the start of the codes with which guards refuse a key.
const guardCodes = "guard_"

// checkGuardValue shows what the guards read from the sample. NewPlan has refused a sample without those values.
func (r *run) checkGuardValue(context.Context) Check {
	s := subjectOf(r.first)
	var values []string
	for _, g := range s.Guards() {
		values = append(values, fmt.Sprintf("the %s is %s", g.Label, s.Labels[g.Label]))
	}
	return result(OK, "%s", strings.Join(slices.Compact(values), ", and "))
}

// checkSameGuard checks that the gateway has the file's guards. Otherwise, the second key would run.
func (r *run) checkSameGuard(ctx context.Context) Check {
	switch y, err := r.getPage(ctx, gateway.GuardsPath+gateway.GuardDigest(r.Settings, r.policy)); {
	case err != nil:
		return r.noResponse(err)
	case y.status == http.StatusNoContent:
		return result(OK, "the running gateway has the guard of this file")
	case y.status == http.StatusConflict:
		return result(Error, "the running gateway lacks the guard of this file, or has another one").fix(fixStale)
	}
	return result(Skipped, "the running gateway does not say which guard it has").fix("upgrade it, and let proxies forward /.onced/ to it")
}

// checkSecondKey sends another key for the order of the first operation, which has ended.
func (r *run) checkSecondKey(ctx context.Context) Check {
	if r.second == nil {
		return result(Skipped, "the sample cannot have another key for the same %s", r.guardLabels()).
			fix("write {order} only for that value, and {key} for the key; if the route derives the key from it, take the key from a header instead")
	}
	y, err := r.send(ctx, r.second, r.second.Body)
	switch {
	case err != nil:
		return r.noResponse(err)
	case y.replayed(r.policy.Contract):
		return result(Error, "a new key got a replay, so the gateway takes the key from elsewhere").fix(fixStale)
	case r.refusesSecondKey():
		return r.judgeOncePer(y)
	case y.problem(""):
		return result(Error, "it got %s, although the first operation had ended", y).fix("see the gateway's log, and %s", fixStale)
	case !y.marked(r.policy.Contract):
		return result(Error, "the response %s is not marked as protected", y).fix(fixStale)
	case !y.succeeded():
		return result(Note, "the guard let it through, but the service rejected it with %s", y).fix("if the operation may happen only once, use once_per")
	}
	return result(OK, "it runs after the first operation for the same %s", r.guardLabels())
}

// judgeOncePer returns an error unless once_per or pays has refused the second key for good.
func (r *run) judgeOncePer(y reply) Check {
	switch {
	case y.problem(string(onced.CodeGuardDone)):
		return result(OK, "it is refused for the same %s", r.oncePer())
	case y.problem(""):
		return result(Error, "it got %s instead of %s", y, onced.CodeGuardDone).fix("see the gateway's log")
	}
	return result(Error, "it reached the service, which responded with %s, so the %s can be paid twice", y, r.oncePer()).
		fix("send Onced-Outcome: declined only if nothing happened, raise retention, and give all gateways this file")
}

// checkRefusedKey checks that the refused key has no record. It only reads, and the first key shows that it can.
func (r *run) checkRefusedKey(ctx context.Context) Check {
	notFound := string(onced.CodeKeyNotFound)
	first, err := r.getStatus(ctx, r.first)
	if err != nil {
		return r.noResponse(err)
	}
	if first.status != r.response.status && !first.problem(string(onced.CodeResponseNotKept)) {
		return result(Skipped, "the gateway does not show the status of the first key: %s", first).fix("let proxies forward /.onced/ to it")
	}
	switch y, err := r.getStatus(ctx, r.second); {
	case err != nil:
		return r.noResponse(err)
	case !y.problem(notFound):
		return result(Error, "its status is %s instead of %s", y, notFound).fix("see the gateway's log, and let no proxy cache responses below /.onced/")
	}
	return result(OK, "it is still unused")
}

// getStatus requests the status of an operation.
func (r *run) getStatus(ctx context.Context, t *gateway.Trial) (reply, error) {
	scope, _, err := t.Match.Key(t.Request.Header, t.Body, "")
	if err != nil {
		return reply{}, err
	}
	query := url.Values{"contract": {r.policy.Contract.Name}}
	if scope != "" {
		query.Set("scope", string(scope))
	}
	const path = "/.onced/operations/"
	page := t.Request.Clone(ctx)
	page.Method, page.URL.RawQuery = http.MethodGet, query.Encode()
	page.URL.Path, page.URL.RawPath = path+string(t.Key), path+url.PathEscape(string(t.Key))
	return r.send(ctx, &gateway.Trial{Request: page}, nil)
}
