package client_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"math/big"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/client/clienttest"
)

// echo returns the input that the function gets, or the error of the call.
func echo[In any](t *testing.T, input In) string {
	op := register(t, clienttest.NewMemoryClient(), func(_ context.Context, input In) (string, error) {
		return fmt.Sprint("ran with ", input), nil
	}, client.OperationOptions[In, string]{})
	return fmt.Sprint(op.Call(t.Context(), "acme", "k", input))
}

func TestNamedInputs(t *testing.T) {
	type item struct {
		SKU   string
		count int
	}
	type stamped struct {
		time.Time
		Amount int
	}
	type ambiguous struct {
		cart
		Order string
	}
	type rich struct {
		cart
		At    time.Time
		Sum   *big.Int
		Raw   json.RawMessage
		Tags  []string `json:",omitempty"`
		Zero  *int
		cache int `json:"-"`
	}
	for _, c := range [][2]string{
		{echo(t, rich{cart{"7", "visa"}, time.Now(), big.NewInt(5), []byte(`{ "a": 1.0 }`), []string{}, new(0), 1}), "ran with {{7 visa}"},
		{echo[any](t, cart{"7", "visa"}), "ran with map[Card:visa Order:7]"},
		{echo(t, struct{}{}), "ran with {}"},
		{echo(t, int64(1<<60+1)), "ran with 1152921504606846977"},
		{echo[any](t, int64(1<<60+1)), "changes when it is decoded"},
		{echo(t, []*item{{SKU: "a", count: 2}}), "input[].count is not exported"},
		{echo(t, map[string]any{"error": io.EOF}), "is not exported"},
		{echo(t, stamped{time.Now(), 5}), "input.Amount is missing"},
		{echo(t, ambiguous{cart: cart{Order: "7"}}), "input.cart.Order is missing"},
		{echo[fmt.Stringer](t, time.Second), "decoding the input as fmt.Stringer"},
		{echo(t, cart{Card: "\xff"}), "input.Card is not valid UTF-8"},
		{echo(t, math.NaN()), "NaN"},
		{echo(t, httptest.NewRequest("POST", "/", nil)), "unsupported type"},
		{echo(t, strings.Repeat("x", onced.MaxInput)), "request_too_large"},
	} {
		if !strings.Contains(c[0], c[1]) {
			t.Errorf("got %.200q, want %q", c[0], c[1])
		}
	}
}

func TestNamedInputAfterDeploy(t *testing.T) {
	for _, input := range []string{`{"Order":7}`, `{"Order":"7","CardID":"visa"}`, `{"Card":"visa"}`} {
		withNodes(t, func(t *testing.T, c *client.Client, _ *network) {
			s := &store{}
			abandon(t, c, "k", input)
			register(t, c, s.checkout, s.options())
			expectFate(t, c, "[] stopped=code: the stored input")
		})
	}
}

func TestNamedRegistration(t *testing.T) {
	type options = client.OperationOptions[cart, string]
	memory, s := clienttest.NewMemoryClient(), &store{}
	register(t, memory, s.checkout, s.options())
	for want, change := range map[string]func(*options){
		"already has an operation":   func(*options) {},
		"requires Timeout":           func(o *options) { o.Timeout = 30 },
		"lease":                      func(o *options) { o.Lease = 10 },
		"wait":                       func(o *options) { o.Wait = time.Hour },
		"within":                     func(o *options) { o.Pays.Within = 60 },
		"requires Order":             func(o *options) { o.Pays.Order = nil },
		"requires Lookup":            func(o *options) { o.Pays.Lookup = nil },
		"requires the option Labels": func(o *options) { o.OncePer.Label = "order" },
		"requires a Name":            func(o *options) { o.OncePer.Label, o.Labels = "order", func(cart) client.Labels { return nil } },
	} {
		o := s.options()
		o.Timeout = stepLimit
		change(&o)
		if _, err := client.RegisterOperation(t.Context(), memory, "shop/checkout", s.checkout, o); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestNamedGuardAndResult(t *testing.T) {
	op, err := client.RegisterOperation(t.Context(), clienttest.NewMemoryClient(), "refund", func(context.Context, cart) (float64, error) {
		return math.NaN(), nil
	}, client.OperationOptions[cart, float64]{
		Timeout: stepLimit, Logger: new(journal).logger(), OncePer: onced.Guard{Label: "order", Name: "refund"},
		Labels: func(c cart) client.Labels { return client.Labels{"order": c.Order} },
	})
	wantCode(t, err, "")
	for _, c := range [][2]string{{"k", "<nil>"}, {"k", "could not be encoded as JSON"}, {"new", "guard_already_done"}} {
		if _, err := op.Call(t.Context(), "acme", c[0], cart{Order: "7"}); !strings.Contains(fmt.Sprint(err), c[1]) {
			t.Errorf("got %v, want %q", err, c[1])
		}
	}
}

func TestWriteError(t *testing.T) {
	op := register(t, clienttest.NewMemoryClient(), func(ctx context.Context, inStep bool) (string, error) {
		if inStep {
			return "", takes("a", fails(io.EOF))(ctx)
		}
		return "", io.EOF
	}, client.OperationOptions[bool, string]{})
	for _, c := range []struct {
		account, key string
		inStep       bool
		status       int
		outcome      string
	}{{"", "k", true, 401, ""}, {"acme", "", true, 400, ""}, {"acme", "undefined", true, 400, ""}, {"acme", "k", false, 500, ""},
		{"acme", "k", true, 409, "unknown"}, {"acme", "k", true, 409, "unknown"}} {
		w := httptest.NewRecorder()
		_, err := op.Call(t.Context(), c.account, c.key, c.inStep)
		client.WriteError(w, err)
		if body := w.Body.String(); w.Code != c.status || w.Header().Get("Onced-Outcome") != c.outcome || strings.Contains(body, "EOF") || strings.Contains(body, "token") {
			t.Errorf("%+v: got %d %v %s", c, w.Code, w.Header(), body)
		}
	}
}
