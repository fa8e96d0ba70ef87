package harness

import (
	"io"
	"net/http"
	"strings"
	"testing"
)

func TestLookup(t *testing.T) {
	provider, err := NewProvider("127.0.0.1:0", 0)
	if err != nil {
		t.Fatal(err)
	}
	defer provider.Close()
	provider.charge("b", "k", Order{Order: "o-2", Amount: 7})
	provider.charge("b", "other", Order{})
	provider.charge("", "k", Order{Order: "o-1", Amount: 5})
	for _, want := range []struct {
		key, header, value, body string
		status                   int
	}{
		{"k", "Onced-Original-Status", "201", `"order":"o-1","amount":5`, http.StatusOK},
		{"other", "Onced-Outcome", "not-executed", "no such charge", http.StatusNotFound},
	} {
		r, err := http.Get(provider.URL() + "/charges/" + want.key)
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(r.Body)
		r.Body.Close()
		if err != nil || r.StatusCode != want.status || r.Header.Get(want.header) != want.value || !strings.Contains(string(body), want.body) {
			t.Errorf("%s: status %d, headers %v, body %q, error %v", want.key, r.StatusCode, r.Header, body, err)
		}
	}
}
