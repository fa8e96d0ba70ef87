package httpapi

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/intake"
	"github.com/onced/onced/internal/stored"
)

// walk sends random requests to the real state machine.
type walk struct {
	chance  *rand.Rand
	now     onced.Instant
	handler http.Handler
}

// one returns one of the words.
func (w *walk) one(words ...string) string { return words[w.chance.IntN(len(words))] }

// request returns a random request. There are few keys, owners, and tokens, so that requests often
// affect each other.
func (w *walk) request() (method, path, body string) {
	key := "/v1/keys/" + w.one("a", "b", "c")
	token := fmt.Sprintf(`"token":%d`, 1+w.chance.IntN(200))
	if w.chance.IntN(2) == 0 { // likelier to be a current one
		token = fmt.Sprintf(`"token":%d`, w.current(key))
	}
	response := `"response":{"status":200,"body":"` + w.one("x", "y") + `"}`
	switch w.chance.IntN(10) {
	case 0, 1, 2:
		return "POST", key + "/reserve", fmt.Sprintf(`{"fingerprint":"%s","owner":"%s","on_lapse":"%s","retention":"%s","tombstone":"%s"%s}`,
			w.one("f", "f", "f", "g"), w.one("o", "p", "q"), w.one("hold", "retry"), w.one("1s", "1s", "1h"), w.one("0s", "1h", "1h"), w.one("", "", `,"takeover":`+strings.TrimPrefix(token, `"token":`)))
	case 3:
		return "POST", key + "/complete", "{" + token + "," + w.one(response, `"outcome":"unknown"`) + "}"
	case 4:
		return "POST", key + "/release", "{" + w.one(token, `"owner":"r"`) + "}"
	case 5:
		return "POST", key + "/renew", "{" + token + `,"lease":"` + w.one("1s", "30s") + `"}`
	case 6:
		return "POST", key + "/resolve", `{"reason":"r",` + w.one(`"outcome":"released"`, `"outcome":"completed",`+response) + w.one("", `,"force":true`) + "}"
	case 7:
		return "DELETE", key + w.one("", "?force=true"), ""
	case 8:
		return "GET", w.one(key, "/v1/keys", "/v1/keys?state=unknown", "/v1/cluster", "/v1/whoami"), ""
	}
	return "POST", "/v1/batch", batchOf(`{"op":"reserve","key":"a","fingerprint":"f"}`, `{"op":"renew","key":"b",`+token+`}`, `{"op":"complete","key":"c",`+token+`,`+response+`}`, `{"op":"release","key":"d","owner":"z"}`)
}

// stepRequest is like request, for one operation and its step, which has a lookup.
func (w *walk) stepRequest() (method, path, body string) {
	const operation, scope = "/v1/keys/a", "?scope=" + onced.StepScope
	step := "/v1/keys/" + string(stored.StepKey(stored.StepSeed(onced.ID{Tenant: DefaultTenant, Key: "a"}, ""), "pay"))
	const response = `"response":{"status":200}`
	switch w.chance.IntN(8) {
	case 0:
		return "POST", operation + "/reserve", `{"fingerprint":"","steps":true,"lease":"1s","retention":"1s"}`
	case 1, 2:
		return "POST", step + "/reserve" + scope, fmt.Sprintf(`{"fingerprint":"","lease":"1s","timeout":"1s","lookup":{"name":"n"},`+
			`"step":{"name":"pay","key":"a","token":%d}}`, w.current(operation))
	case 3:
		return "POST", step + "/answer" + scope, fmt.Sprintf(`{"token":%d,"outcome":%s}`, w.current(step+scope)+w.chance.IntN(4),
			w.one(`"executed",`+response, `"not_executed"`, `"unknown"`))
	case 4:
		return "POST", step + "/complete" + scope, fmt.Sprintf(`{"token":%d,%s}`, w.current(step+scope), w.one(response, `"outcome":"unknown"`))
	case 5:
		return "POST", operation + "/complete", fmt.Sprintf(`{"token":%d,%s}`, w.current(operation), response)
	case 6:
		return "POST", operation + "/resolve", `{"reason":"r","outcome":"completed",` + response + "}"
	}
	return "POST", "/v1/lookups", `{"name":"n","scope":"` + onced.StepScope + `"}`
}

// checkRequest imports an unconfirmed order, and returns a function like request.
func (w *walk) checkRequest(t *testing.T, keeper *fsmtest.Keeper) func() (method, path, body string) {
	paid := admin.Item{
		ID: onced.ID{Tenant: DefaultTenant, Key: "a"}, State: onced.StateCompleted, Response: &onced.Response{Status: 409},
		Subject: onced.ReserveRequest{Pays: &onced.Payment{Order: []string{"7"}}}.WithDefaults().Subject, OrderStatus: onced.OrderPaid,
	}
	if _, err := keeper.Import(t.Context(), admin.ImportRequest{Items: []admin.Item{paid}}); err != nil {
		t.Fatal(err)
	}
	return func() (method, path, body string) {
		if w.chance.IntN(2) == 0 {
			return "GET", "/v1/keys?unconfirmed=true", ""
		}
		return "POST", "/v1/keys/" + w.one("a", "a", "b") + "/check", `{"reason":"r"` + w.one("", `,"token":99`) + "}"
	}
}

// current returns the token of a key's record, or 1 if there is none.
func (w *walk) current(key string) (token int) {
	response := httptest.NewRecorder()
	w.handler.ServeHTTP(response, httptest.NewRequest("GET", key, nil))
	if _, rest, ok := strings.Cut(response.Body.String(), `"token":`); ok {
		fmt.Sscan(rest, &token)
	}
	return max(token, 1)
}

// TestOpenAPIWithRandomCalls sends random calls and compares their responses with the description.
// Together, they must have every possible result.
func TestOpenAPIWithRandomCalls(t *testing.T) {
	d, err := readDescription()
	if err != nil {
		t.Fatal(err)
	}
	w := &walk{chance: rand.New(rand.NewPCG(1, 2)), now: at}
	got := map[string]bool{}
	var keeper *fsmtest.Keeper
	for i := range 6_530 {
		if i%5_000 == 0 || i == 6_000 || i == 6_500 { // The steps, the guards, and the checks get an empty table.
			keeper = fsmtest.NewKeeper(func() onced.Instant { return w.now })
			cfg := config(intake.LimitedKeeper(keeper, intake.LimitsConfig{MaxKeys: 2}))
			cfg.Cluster, cfg.Lookups, cfg.Guards = fixed{status: admin.ClusterStatus{Role: "leader"}}, keeper, keeper
			cfg.Checker = keeper
			w.handler = New(cfg)
		}
		request := w.request
		if i >= 6_500 {
			request = w.checkRequest(t, keeper)
		} else if i >= 6_000 {
			request = w.guardRequest
		} else if i >= 5_000 {
			request = w.stepRequest
		}
		method, path, body := request()
		o, ok := d.operationOf(method, path)
		if !ok {
			t.Fatalf("the description does not have %s %s", method, path)
		}
		response := httptest.NewRecorder()
		w.handler.ServeHTTP(response, httptest.NewRequest(method, path, strings.NewReader(body)))
		if err := d.conforms(o, response); err != nil {
			t.Fatalf("%s %s %s: %d %s: %v", method, path, body, response.Code, response.Body, err)
		}
		got[o.id+" "+codeOrStatus(response)] = true
		if w.chance.IntN(4) == 0 {
			w.now += onced.Instant(w.chance.IntN(4000))
		}
	}
	want := map[string]bool{}
	for _, o := range d.byID {
		for status, response := range o.answers {
			if o.open || o.id == "metrics" || o.id == "events" || o.id == "marker_list" || o.id == "search" || o.id == "history" || o.id == "remembered" || o.id == "report" || o.restricted && !strings.Contains(o.path, "{key}") {
				continue // not of a record
			}
			codes := d.codes(response)
			if codes == nil {
				want[o.id+" "+status] = true
			}
			for _, code := range codes {
				want[o.id+" "+string(code)] = true
			}
		}
	}
	for name := range want {
		code := onced.Code(name[strings.Index(name, " ")+1:])
		switch {
		case slices.Contains([]onced.Code{onced.CodeKeyInvalid, onced.CodeInvalidRequest, onced.CodeUnauthenticated, onced.CodeForbidden,
			onced.CodeRequestTooLarge, onced.CodeResponseTooLarge, onced.CodeRateLimited, onced.CodeUnavailable}, code):
			delete(want, name) // not of a record's life
		case code == onced.CodeRouteChanged:
			delete(want, name) // only for gateways
		case code == onced.CodeStepNotExecuted:
			delete(want, name) // only with two steps
		case code == onced.CodePending || code == onced.CodePaymentCanceled:
			delete(want, name) // only for named operations
		case name == "resolve stale_token" || name == "forget stale_token":
			delete(want, name) // only where two meet
		}
	}
	want["allow invalid_request"] = true // for a record that blocks nothing
	if diff := cmp.Diff(slices.Sorted(maps.Keys(want)), slices.Sorted(maps.Keys(got))); diff != "" {
		t.Errorf("described (-) and returned (+):\n%s", diff)
	}
}

// codeOrStatus returns the code of a problem, or the status of any other response.
func codeOrStatus(w *httptest.ResponseRecorder) string {
	if _, rest, ok := strings.Cut(w.Body.String(), `"code":"`); ok && w.Code >= 400 {
		return rest[:strings.IndexByte(rest, '"')]
	}
	return fmt.Sprint(w.Code)
}
