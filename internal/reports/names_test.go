package reports

import (
	"fmt"
	"strings"
	"testing"
)

func TestRequests(t *testing.T) {
	var u RequestNames
	for path, want := range map[string]string{
		"/": "/", "/v1/payment_intents/pi_3MtwBw/confirm": "/v1/payment_intents/{id}/confirm", "/v1beta1/jobs/42:cancel": "/v1beta1/jobs/{id}:cancel",
		"/users/a@example.com/": "/users/{id}/", "/oauth2/%0A": "/oauth2/{id}", strings.Repeat("/1", 1000): strings.Repeat("/{id}", maxDepth) + "/*",
	} {
		if got, _ := u.Name("POST", path); got != "POST "+want {
			t.Errorf("%s: got %s, want %s", path, got, want)
		}
	}
	letters := func(n int) string { return strings.Map(func(c rune) rune { return c - '0' + 'a' }, fmt.Sprint(n)) }
	before := len(u.names)
	for i := range 1000 { // names of customers
		u.Name("POST", "/customers/"+letters(i)+"/pay")
	}
	if n := len(u.names) - before; n != maxSiblings+1 {
		t.Errorf("one missing route has %d names", n)
	}
	for i := range 1000 {
		if name, _ := u.Name(letters(i), strings.Repeat("/"+strings.Repeat("a", 30), 20)); len(name) > MaxReportNameBytes {
			t.Fatalf("a name has %d bytes", len(name))
		}
	}
	if len(u.names) > maxUnmatched+1 || len(u.children) > maxUnmatched*maxDepth {
		t.Errorf("there are %d names and %d prefixes", len(u.names), len(u.children))
	}
}
