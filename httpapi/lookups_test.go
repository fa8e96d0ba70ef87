package httpapi

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/internal/tokens"
)

var question = onced.Question{ID: onced.ID{Tenant: "acme", Key: "k"}, Token: 7, Attempt: 1, Account: "a", Request: "POST /a", Within: time.Second}

func (s *scripted) Questions(ctx context.Context, r onced.QuestionsRequest) (onced.QuestionsResult, error) {
	return onced.QuestionsResult{Questions: []onced.Question{question}, PollAfter: time.Second}, s.ask(ctx, r)
}

func (s *scripted) Answer(ctx context.Context, r onced.AnswerRequest) (onced.Record, error) {
	return s.record, s.ask(ctx, r)
}

// TestQuestionsStayWithTheirService verifies who gets the questions in the background. Another service would answer "not
// found", and the next retry would charge again.
func TestQuestionsStayWithTheirService(t *testing.T) {
	ring := &keyring{t: t}
	shop, shopClient := ring.add("shop", tokens.RoleGateway, ""), ring.add("shop", tokens.RoleClient, "")
	staging := ring.add("staging", tokens.RoleGateway, "")
	for _, c := range []struct {
		name, token, body string
		want              []string
	}{
		{"the service", shop, `{"name":"pay"}`, []string{"of-ann", "shared"}},
		{"a token without accounts", shopClient, `{"name":"pay"}`, []string{"shared"}},
		{"another tenant's token", staging, `{"name":"pay"}`, nil},
		{"another name", shop, `{"name":"refund"}`, nil},
		{"another scope", shop, `{"name":"pay","scope":"s"}`, []string{"scoped"}},
	} {
		now := at
		cfg := secured(ring, fsmtest.NewKeeper(func() onced.Instant { return now }), false)
		for _, r := range []struct{ path, tenant, lookup string }{
			{"shared/reserve", "shop", `{"name":"pay"}`},
			{"of-ann/reserve", "ann", `{"name":"pay","account":"ann"}`},
			{"no-account/reserve", "bob", `{"name":"pay"}`},
			{"scoped/reserve?scope=s", "shop", `{"name":"pay"}`},
			{"unnamed/reserve", "shop", `{}`},
		} {
			w := do(cfg, "POST", "/v1/keys/"+r.path, `{"fingerprint":"","timeout":"1s","lookup":`+r.lookup+`}`, "Authorization", "Bearer "+shop, TenantHeader, r.tenant)
			if w.Code != 201 {
				t.Fatalf("%s: %d %s", r.path, w.Code, w.Body)
			}
		}
		now = now.Add(time.Minute)
		var result struct{ Questions []struct{ Key string } }
		w := do(cfg, "POST", "/v1/lookups", c.body, "Authorization", "Bearer "+c.token)
		if err := json.Unmarshal(w.Body.Bytes(), &result); err != nil || w.Code != 200 {
			t.Fatalf("%s: %d %s", c.name, w.Code, w.Body)
		}
		var got []string
		for _, q := range result.Questions {
			got = append(got, q.Key)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s got the questions %q, want %q", c.name, got, c.want)
		}
	}
}

func TestInvalidLookupsAndSteps(t *testing.T) {
	const reserve, step, answer = "/v1/keys/k/reserve", "/v1/keys/k/reserve?scope=onced:step", "/v1/keys/k/answer"
	for _, c := range []struct{ path, body, want string }{
		{reserve, `{"fingerprint":"","lookup":{}}`, "the longest time until the operation has taken effect"},
		{reserve, `{"fingerprint":"","timeout":"1s","lookup":{},"on_lapse":"retry"}`, "cannot be used with"},
		{reserve, `{"fingerprint":"","timeout":"1s","lookup":{},"steps":true}`, "cannot be used with"},
		{reserve, `{"fingerprint":"","timeout":"1s","lookup":{"name":"é"}}`, "the name of the lookup"},
		{reserve, `{"fingerprint":"","timeout":"1s","lookup":{"Caller":"shop"}}`, "Caller"},
		{reserve, `{"fingerprint":"","step":{"name":"a","key":"k","token":1}}`, "a step requires the scope"},
		{step, `{"fingerprint":"","step":{"name":"","key":"k","token":1}}`, "the name of the step"},
		{step, `{"fingerprint":"","step":{"name":"a","key":"k"}}`, "the token of the step's operation is missing"},
		{answer, `{"token":1}`, "the outcome is"},
		{answer, `{"token":1,"outcome":"executed"}`, "is required for the outcome"},
		{answer, `{"token":1,"outcome":"not_executed","response":{"status":404}}`, "is required for the outcome"},
		{"/v1/lookups", `{}`, "the name of the lookup"},
		{"/v1/lookups", `{"name":"n","limit":101}`, "limit is 101"},
	} {
		keeper := &scripted{}
		checkProblem(t, do(config(keeper), "POST", c.path, c.body), 400, onced.CodeInvalidRequest, c.want)
		if keeper.calls != 0 {
			t.Errorf("%s reached the cluster", c.body)
		}
	}
}

// TestWhoMayLookOrdersUp verifies who gets the questions about orders in the background, and who can answer them.
func TestWhoMayLookOrdersUp(t *testing.T) {
	ring := &keyring{t: t}
	shop, shopClient := ring.add("shop", tokens.RoleGateway, ""), ring.add("shop", tokens.RoleClient, "")
	staging := ring.add("staging", tokens.RoleGateway, "")
	now := at
	cfg := secured(ring, fsmtest.NewKeeper(func() onced.Instant { return now }), false)
	call := func(token, path, body, want string) {
		t.Helper()
		if w := do(cfg, "POST", path, body, "Authorization", "Bearer "+token); !strings.Contains(w.Body.String(), want) {
			t.Fatalf("%s %s: got %d %s, want %s", path, body, w.Code, w.Body, want)
		}
	}
	const reserve = `{"fingerprint":"","timeout":"1s","pays":{"order":7,"lookup":{"name":"orders","input":"seven"}`
	call(shop, "/v1/keys/k/reserve?scope=s", reserve+`}}`, `"token":1`)
	call(shop, "/v1/keys/k/reserve?scope=s", reserve+`,"answer":{"token":1,"status":"unpaid"}}}`, `"token":2`)
	now = now.Add(time.Minute)

	const poll = `{"name":"orders","order":"payment"}`
	call(shopClient, "/v1/lookups", poll, "requires a token with the role gateway")
	call(staging, "/v1/lookups", poll, `"questions":[]`)
	call(shop, "/v1/lookups", `{"name":"orders","scope":"s"}`, `"questions":[]`)
	call(shop, "/v1/lookups", `{"order":"payment","scope":"s","key":"k","token":2}`, `"questions":[]`) // No gateway has sent it.
	call(shop, "/v1/lookups", poll, `"order":true,"input":"seven"`)

	const answer = "/v1/keys/k/answer?scope=s"
	call(shopClient, answer, `{"token":3,"order_status":"paid"}`, "requires a token with the role gateway")
	call(shop, answer, `{"token":3,"order_status":"done"}`, "expected paid, unpaid")
	call(shop, answer, `{"token":3,"order_status":"paid","outcome":"unknown"}`, "cannot have")
	call(shop, answer, `{"token":3,"outcome":"not_executed"}`, "stale_token")
	call(shop, answer, `{"token":3,"order_status":"paid"}`, `"unconfirmed":true`)
}
