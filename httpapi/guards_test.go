package httpapi

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/tokens"
)

func (s *scripted) Allow(ctx context.Context, r onced.AllowRequest) (onced.Record, error) {
	return s.record, s.ask(ctx, r)
}

func (s *scripted) Check(ctx context.Context, r admin.CheckRequest) (onced.Record, error) {
	return s.record, s.ask(ctx, r)
}

func (s *scripted) FindRemembered(ctx context.Context, q admin.MemoryQuery) ([]admin.RememberedOperation, error) {
	return []admin.RememberedOperation{{CompletedOn: 20_000, GuardDigest: "ab", Blocks: true}}, s.ask(ctx, q)
}

func (s *scripted) AllowRemembered(ctx context.Context, q admin.MemoryQuery, _, _ string) ([]admin.RememberedOperation, error) {
	return s.FindRemembered(ctx, q)
}

// guardRequest is like request, for three keys of one order.
func (w *walk) guardRequest() (method, path, body string) {
	key := "/v1/keys/" + w.one("a", "b", "c")
	switch w.chance.IntN(6) {
	case 0, 1:
		return "POST", key + "/reserve", `{"fingerprint":"","lease":"2s","retention":"3s","route":"r","labels":{"order":7},` +
			w.one(`"once_per":"order"`, `"one_at_a_time":{"label":"order"}`) + w.one("", "", `,"observe_guards":true`) + "}"
	case 2, 3:
		return "POST", key + "/complete", fmt.Sprintf(`{"token":%d,"response":{"status":%s}}`, w.current(key), w.one("201", "402"))
	case 4:
		return "POST", key + "/allow", `{"reason":"r"` + w.one("", "", `,"token":1`) + "}"
	}
	return "GET", "/v1/keys?label_value=7", ""
}

func guardedBody(order string) string {
	return `{"fingerprint":"","route":"POST /pay","labels":{"order":` + order + `},"once_per":"order"}`
}

func TestSpellingsOfAnOrder(t *testing.T) {
	cfg := config(fsmtest.NewKeeper(func() onced.Instant { return at }))
	if w := do(cfg, "POST", "/v1/keys/secret-key/reserve", guardedBody("7")); w.Code != 201 {
		t.Fatalf("%d %s", w.Code, w.Body)
	}
	for _, order := range []string{`7`, `"7"`, `7.0`, `"\u0037"`} {
		single := do(cfg, "POST", "/v1/keys/b/reserve", guardedBody(order))
		batch := do(cfg, "POST", "/v1/batch", batchOf(`{"op":"reserve","key":"b",`+guardedBody(order)[1:]))
		for _, text := range []string{single.Body.String(), batch.Body.String()} {
			if !strings.Contains(text, `"code":"guard_in_progress"`) || strings.Contains(text, "secret-key") {
				t.Errorf("order %s: got %s, want a refusal without the other key", order, text)
			}
		}
	}
}

func TestInvalidLabelsAndGuards(t *testing.T) {
	const reserve = "POST /v1/keys/k/reserve"
	with := func(fields string) string { return `{"fingerprint":"",` + fields + "}" }
	for _, c := range []struct{ call, body, want string }{
		{reserve, guardedBody("null"), `needs the label \"order\"`},
		{reserve, guardedBody(`""`), "the label order is empty"},
		{reserve, guardedBody("7.5"), "neither a string nor an integer"},
		{reserve, guardedBody("7e0"), "neither a string nor an integer"},
		{reserve, guardedBody("true"), "neither a string nor an integer"},
		{reserve, guardedBody(`"undefined"`), "placeholder"},
		{reserve, guardedBody(`"order-None"`), "placeholder"},
		{reserve, guardedBody(`"7 "`), "ends with a space"},
		{reserve, guardedBody(`"7\n"`), "control character"},
		{reserve, guardedBody(`"` + strings.Repeat("7", 256) + `"`), "the maximum is 255"},
		{reserve, guardedBody(`7,"order":8`), "duplicate"},
		{reserve, guardedBody(`7,"a":1,"b":1,"c":1,"d":1,"e":1,"f":1,"g":1,"h":1`), "9 labels"},
		{reserve, guardedBody(`7,"my order":1`), "the name of the label"},
		{reserve, with(`"labels":["order"]`), "expected an object"},
		{reserve, with(`"route":"r","once_per":"order"`), `needs the label`},
		{reserve, with(`"labels":{"order":7},"once_per":"order"`), `requires a \"name\"`},
		{reserve, with(`"labels":{"order":7},"once_per":""`), "expected the name of a label"},
		{reserve, with(`"labels":{"order":7},"once_per":{"name":"pay"}`), "expected the name of a label"},
		{reserve, with(`"labels":{"order":7},"once_per":{"label":"order","nmae":"pay"}`), "expected only label, name, across_accounts"},
		{reserve, with(`"labels":{"order":7},"onceper":"order"`), "once_per"},
		{reserve, with(`"route":"r","labels":{"order":7,"user":7},"once_per":"order","one_at_a_time":"user"`), "another name"},
		{reserve + "?scope=onced:step", with(`"labels":{"order":7},"step":{"name":"n","key":"k","token":1}`), "a step cannot have labels"},
		{"POST /v1/keys/k/allow", `{"reason":" "}`, `\"reason\" is missing`},
		{"GET /v1/keys?label=order=7", "", "requires label_value"},
		{"GET /v1/keys?label_value=", "", "label_value is empty"},
		{"GET /v1/keys?account=", "", "account is empty"},
	} {
		method, path, _ := strings.Cut(c.call, " ")
		w := do(config(fsmtest.NewKeeper(func() onced.Instant { return at })), method, path, c.body)
		if w.Code != 400 || !strings.Contains(w.Body.String(), c.want) {
			t.Errorf("%s %.150s: got %d %s, want 400 with %s", c.call, c.body, w.Code, w.Body, c.want)
		}
	}
}

// TestOnlyGatewaysSpanAccounts verifies that one tenant cannot block or probe the orders of another.
func TestOnlyGatewaysSpanAccounts(t *testing.T) {
	ring := &keyring{t: t}
	want := map[string]string{ring.add("shop", tokens.RoleClient, ""): `"forbidden"`, ring.add("shop", tokens.RoleGateway, ""): `"reserved"`}
	const fields = `"fingerprint":"","labels":{"order":7},"one_at_a_time":{"label":"order","name":"pay","across_accounts":true}}`
	for token, result := range want {
		for path, body := range map[string]string{"/v1/keys/k/reserve": "{" + fields, "/v1/batch": batchOf(`{"op":"reserve","key":"k",` + fields)} {
			cfg := secured(ring, fsmtest.NewKeeper(func() onced.Instant { return at }), false)
			if w := do(cfg, "POST", path, body, "Authorization", "Bearer "+token); !strings.Contains(w.Body.String(), result) {
				t.Errorf("%s: got %s, want %s", path, w.Body, result)
			}
		}
	}
}

func TestOnlyGatewaysPayOrders(t *testing.T) {
	ring := &keyring{t: t}
	for token, want := range map[string]int{ring.add("shop", tokens.RoleClient, ""): 403, ring.add("shop", tokens.RoleGateway, ""): 202} {
		cfg := secured(ring, fsmtest.NewKeeper(func() onced.Instant { return at }), false)
		if w := do(cfg, "POST", "/v1/keys/k/reserve", `{"fingerprint":"","timeout":"1s","pays":{"order":7}}`, "Authorization", "Bearer "+token); w.Code != want {
			t.Errorf("got %d %s, want %d", w.Code, w.Body, want)
		}
	}
}

// TestCallsStayWithTheirService verifies who can store the call of a named operation, and who gets its input.
func TestCallsStayWithTheirService(t *testing.T) {
	ring, now := &keyring{t: t}, at
	shop, client, other := ring.add("shop", tokens.RoleGateway, ""), ring.add("shop", tokens.RoleClient, ""), ring.add("other", tokens.RoleGateway, "")
	keeper := fsmtest.NewKeeper(func() onced.Instant { return now })
	cfg := secured(ring, keeper, false)
	cfg.Lookups = keeper
	const call = `{"fingerprint":"","steps":true,"timeout":"1s","operation":{"name":"n","account":"ann","input":"4242"}}`
	const poll = `{"name":"n","operations":true}`
	for _, c := range []struct{ token, tenant, path, body, want string }{
		{client, "shop", "/v1/keys/k/reserve", call, "role gateway"},
		{shop, "ann", "/v1/keys/k/reserve", call, `"reserved"`},
		{client, "shop", "/v1/lookups", poll, `"questions":[]`},
		{other, "other", "/v1/lookups", poll, `"questions":[]`},
		{shop, "shop", "/v1/lookups", `{"name":"n"}`, `"questions":[]`},
		{shop, "shop", "/v1/lookups", poll, `"input":"4242"`},
	} {
		now += 60_000
		if w := do(cfg, "POST", c.path, c.body, "Authorization", "Bearer "+c.token, TenantHeader, c.tenant); !strings.Contains(w.Body.String(), c.want) {
			t.Errorf("%s %s: got %s, want %s", c.path, c.body, w.Body, c.want)
		}
	}
}
