package routes

import (
	"fmt"
	"strings"
	"testing"

	"github.com/onced/onced/internal/routelist"
)

func compileText(tenant, routes string) (*Settings, error) {
	c, err := decode("gateway: {upstream: http://h, account: '" + tenant + "', routes: [" + routes + "]}")
	if err != nil {
		return nil, err
	}
	return Compile(c, nil)
}

// payRoute returns the route of a payment with the label order and more options.
func payRoute(options string) string {
	return `{match: 'POST /orders/{order}/pay', labels: {order: "path:order"}, ` + options + "}"
}

func TestInvalidGuards(t *testing.T) {
	labeled := func(labels string) string { return "{match: POST /pay, labels: {" + labels + "}}" }
	for _, c := range []struct{ tenant, routes, path, text string }{
		{"single", payRoute("once_per: cart"), "0 once_per", `the route has no label "cart"`},
		{"single", payRoute("one_at_a_time: {name: x}"), "0 one_at_a_time", "the label is missing"},
		{"single", payRoute(`once_per: ""`), "0 once_per", "the label is missing"},
		{"single", payRoute(`once_per: {label: order, name: "a\tb"}`), "0 once_per name", "control character"},
		{"single", payRoute("once_per: order, key: optional"), "0 key", "would escape once_per"},
		{"single", payRoute("key: off"), "0 labels", "no effect with key: off"},
		{"single", payRoute("once_per: order, one_at_a_time: {label: order, across_accounts: true}"), "0 one_at_a_time", "its own name"},
		{"authorization", payRoute("once_per: order"), "0 once_per", "write once_per: {label: order, across_accounts: true}"},
		{"cookie:sid", payRoute("one_at_a_time: order"), "0 one_at_a_time", "with account: cookie:sid, a new login is a new account"},
		{"single", labeled("1st: 'query:a'"), "0 labels 1st", "expected a letter"},
		{"single", labeled("a: order"), "0 labels a", "expected header:NAME"},
		{"single", labeled("a: 'path:order'"), "0 labels a", "not a variable"},
		{"single", labeled("a: 'body:order'"), "0 labels a", "JSON pointer"},
		{"single", labeled("a: 'body:/'"), "0 labels a", "whole body"},
		{"single", labeled("a: 'header:authorization'"), "0 labels a", "credentials"},
		{"single", labeled("a: 'header:cookie'"), "0 labels a", "credentials"},
		{"single", labeled("a: x, b: x, c: x, d: x, e: x, f: x, g: x, h: x, i: x"), "0 labels", "at most 8"},
		{"single", payRoute("once_per: {label: order, name: n}") + ", {match: POST /b, labels: {o: 'query:o'}, one_at_a_time: {label: o, name: n, across_accounts: true}}",
			"1 one_at_a_time", "would not exclude each other"},
		{"single", "{match: 'POST /orders/{id}/pay', key: off}, {match: '/orders/{o}/pay', labels: {o: 'path:o'}, once_per: o}", "1 match", "would escape its once_per"},
		{"single", "{match: 'POST /eu/*'}, {match: 'POST /{shop}/pay', labels: {o: 'body:/o'}, once_per: o}", "1 match", "would escape"},
		{"single", "{match: 'POST /eu/pay', labels: {o: 'body:/o'}, one_at_a_time: o}, {match: 'POST /{shop}/pay', labels: {o: 'body:/o'}, once_per: o}", "1 match", "would escape"},
		{"single", "{match: 'POST /orders/:o/pay', labels: {o: 'path:o'}, once_per: o}, {match: 'POST /orders/{o}/pay'}", "1 match", "would escape"},
	} {
		_, err := compileText(c.tenant, c.routes)
		if path, _ := ErrorPath(err); err == nil || !strings.Contains(err.Error(), c.text) || fmt.Sprint(path) != "[routes "+c.path+"]" {
			t.Errorf("%s: got %v at %v, want %q at %s", c.routes, err, path, c.text, c.path)
		}
	}
	if _, err := compileText("single", payRoute("once_per: {label: order, across_account: true}")); err == nil || !strings.Contains(err.Error(), "across_account not found") {
		t.Errorf("a misspelled option of a guard: got %v", err)
	}
}

func TestValidGuards(t *testing.T) {
	for _, c := range [][2]string{
		{"authorization", payRoute("once_per: {label: order, across_accounts: true}")},
		{"authorization", payRoute("key: optional")},
		{"single", payRoute("once_per: order, one_at_a_time: order")},
		{"single", payRoute("once_per: order") + ", {match: 'POST /*', key: optional}"},
		{"single", "{match: POST /orders/all/pay, key: off}, " + payRoute("once_per: order")},
		{"single", "{match: 'POST /orders/{o}/note'}, {match: 'POST /orders/{o}/*', labels: {o: 'path:o'}, one_at_a_time: o}"},
	} {
		if _, err := compileText(c[0], c[1]); err != nil {
			t.Errorf("%s: %v", c[1], err)
		}
	}
}

func TestGuardsInTheIdentity(t *testing.T) {
	describe := func(routes string) routelist.Route {
		s, err := compileText("single", routes)
		if err != nil {
			t.Fatal(err)
		}
		return s.Describe(s.Policies[len(s.Policies)-1], "pay")
	}
	const stored = `path segment 2, name "POST /orders/{}/pay"` // Clusters remember it.
	for routes, want := range map[string]string{
		payRoute("once_per: order"): stored,
		"{match: 'POST /Orders/:id/pay', labels: {id: 'path:id', x: 'query:x'}, once_per: id}": stored,
		payRoute("once_per: {label: order, name: 'POST /orders/{}/pay'}"):                      stored,
		payRoute("once_per: {label: order, name: payment}"):                                    `path segment 2, name "payment"`,
		payRoute("once_per: {label: order, across_accounts: true}"):                            stored + ", across accounts",
		"{match: 'POST /orders/{o}/pay', labels: {o: 'header:x-o'}, once_per: o}":              `header:X-O, name "POST /orders/{}/pay"`,
		payRoute("one_at_a_time: order"):                                                       "",
	} {
		if route := describe(routes); route.Setting(routelist.SettingOncePer) != want {
			t.Errorf("%s: got %v, want %s", routes, route.Settings, want)
		}
	}
	for _, pair := range [][2]string{
		{"{match: 'POST /orders/{order}/pay'}", payRoute("")},
		{payRoute("") + ", {match: 'POST /*'}", payRoute("once_per: order") + ", {match: 'POST /*'}"},
		{payRoute("scope: route") + ", {match: 'POST /*'}", payRoute("scope: route, once_per: order") + ", {match: 'POST /*'}"},
	} {
		if a, b := describe(pair[0]), describe(pair[1]); a.Digest() != b.Digest() {
			t.Errorf("%s changes %v to %v", pair[1], a.Settings, b.Settings)
		}
	}
}

// TestPairsOfRoutesAllocateNothing matters because a start and a reload compare all pairs.
func TestPairsOfRoutesAllocateNothing(t *testing.T) {
	allocations := func(count int) float64 {
		var text strings.Builder
		for i := range count {
			fmt.Fprintf(&text, `{match: 'POST /%d/{order}', labels: {order: "path:order"}, once_per: order},`, i)
		}
		return testing.AllocsPerRun(1, func() {
			s, err := compileText("single", text.String())
			if err != nil {
				t.Fatal(err)
			}
			for _, p := range s.Policies {
				for _, other := range s.Policies {
					if p.Overlaps(other.Match) != (p == other) {
						t.Fatalf("%s and %s overlap: %t", p.Match, other.Match, p != other)
					}
				}
			}
		})
	}
	if few, many := allocations(30), allocations(300); many > 15*few {
		t.Errorf("ten times the routes take %.0f times the allocations", many/few)
	}
}
