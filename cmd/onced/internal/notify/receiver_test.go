package notify

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestDeliver(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if user, password, _ := r.BasicAuth(); user != "onced" || password != "hidden/1" {
			t.Errorf("got the credentials %q and %q", user, password)
		}
		switch r.URL.Path {
		case "/hidden/ok":
		case "/hidden/moved":
			http.Redirect(w, r, "/hidden/ok", http.StatusTemporaryRedirect)
		case "/hidden/echo", "/hidden/close":
			conn, _, _ := http.NewResponseController(w).Hijack()
			if r.URL.Path == "/hidden/echo" {
				fmt.Fprintf(conn, "POST %s HTTP/1.1\r\n\r\n", r.URL)
			}
			conn.Close()
		default:
			http.Error(w, r.URL.String(), http.StatusNotFound)
		}
	}))
	defer server.Close()
	for path, want := range map[string]string{
		"ok": "<nil>", "moved": "status 307, and redirects are not followed", "missing": "status 404", "echo": "malformed HTTP", "close": "EOF",
	} {
		url, err := ParseURL("http://onced:hidden%2F1@" + server.Listener.Addr().String() + "/hidden/" + path + "?token=hidden")
		if err != nil {
			t.Fatal(err)
		}
		got := fmt.Sprint((&Receiver{URL: url}).deliver(t.Context(), server.Client().Transport, "id", []byte("{}")))
		if !strings.Contains(got, want) || strings.Contains(got, "hidden") {
			t.Errorf("%s: got %q, want %q without credentials", path, got, want)
		}
	}
}
