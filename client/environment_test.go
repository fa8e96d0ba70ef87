package client_test

import (
	"crypto/x509"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/onced/onced/client"
	"github.com/onced/onced/lab/certtest"
	"github.com/onced/onced/lab/testenv"
)

func TestEnvironment(t *testing.T) {
	const two = "http://n1:1,http://n2:1"
	both, own := []string{"http://n1:1", "http://n2:1"}, []string{"http://n3:1"}
	for _, c := range []struct {
		name         string
		nodes, token string // in the environment
		cfg          client.Config
		wantNodes    []string
		wantHeader   string
	}{
		{"empty variables", "", "", client.Config{}, []string{"http://127.0.0.1:8480"}, ""},
		{"only a token", "", "secret", client.Config{}, []string{"http://127.0.0.1:8480"}, "Bearer secret"},
		{"both variables", two, "secret", client.Config{}, both, "Bearer secret"},
		{"whitespace", " http://n1:1/ ,\thttp://n2:1\r\n", " secret\r\n", client.Config{}, both, "Bearer secret"},
		{"blank token", two, "\n", client.Config{}, both, ""},
		{"own token", two, "not valid", client.Config{Token: "own"}, both, "Bearer own"},
		{"own nodes get no token", two, "secret", client.Config{Nodes: own}, own, ""},
		{"own nodes and invalid variables", "not valid", "not valid", client.Config{Nodes: own, Token: "own"}, own, "Bearer own"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Setenv("ONCED_NODES", c.nodes)
			t.Setenv("ONCED_TOKEN", c.token)
			testenv.InVirtualTime(t, func(t *testing.T) {
				var calls []string
				n := newNetwork(func(r *http.Request) act {
					if r.Method == http.MethodPost {
						calls = append(calls, "http://"+r.URL.Host+" "+r.Header.Get("Authorization"))
					}
					return deliver
				})
				c.cfg.Transport = n // This network opens no sockets.
				k, err := client.New(c.cfg)
				if err != nil {
					t.Fatal(err)
				}
				defer finish(t, k, n)
				if !slices.Equal(k.Settings().Nodes, c.wantNodes) {
					t.Errorf("nodes are %q, want %q", k.Settings().Nodes, c.wantNodes)
				}
				if _, err := k.Reserve(t.Context(), reserveOf("k")); err != nil {
					t.Fatal(err)
				}
				if want := []string{c.wantNodes[0] + " " + c.wantHeader}; !slices.Equal(calls, want) {
					t.Errorf("calls are %q, want %q", calls, want)
				}
			})
		})
	}
}

func TestInvalidEnvironment(t *testing.T) {
	for _, c := range []struct{ nodes, token, want string }{
		{"n1:8480", "", `ONCED_NODES: "n1:8480" is not the URL of a node`},
		{"http://n1:1,", "", `ONCED_NODES: "" is not the URL of a node`},
		{" ", "", `ONCED_NODES: " " is not the URL of a node`},
		{"http://n1:1 http://n2:1", "", `ONCED_NODES: "http://n1:1 http://n2:1" is not the URL of a node`},
		{"http://n1:1,http://n1:1/", "", "ONCED_NODES: the node http://n1:1 is listed twice"},
		{"http://n1:1", "secret\nsecond line", "ONCED_TOKEN: the token has byte 0x0A at position 6"},
	} {
		t.Setenv("ONCED_NODES", c.nodes)
		t.Setenv("ONCED_TOKEN", c.token)
		_, err := client.New(client.Config{})
		if err == nil || !strings.HasPrefix(err.Error(), c.want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%q, %q: got %v, want %q without the token", c.nodes, c.token, err, c.want)
		}
	}
}

func TestAuthorityFromEnvironment(t *testing.T) {
	authority := certtest.New(t)
	for _, c := range []struct {
		nodes, file string
		cfg         client.Config
		want        *x509.CertPool
	}{
		{"https://n1:1", authority.File, client.Config{}, authority.Pool()},
		{"HTTPS://n1:1", authority.File, client.Config{}, authority.Pool()},
		{"https://n1:1", "", client.Config{}, nil},
		{"http://n1:1", "missing.crt", client.Config{}, nil},
		{"https://n1:1", "missing.crt", client.Config{RootCAs: authority.Pool()}, authority.Pool()},
		{"https://n1:1", "missing.crt", client.Config{Transport: http.DefaultTransport}, nil},
		{"https://n1:1", "missing.crt", client.Config{Nodes: []string{"https://n2:1"}}, nil},
	} {
		t.Setenv("ONCED_NODES", c.nodes)
		t.Setenv("ONCED_CA", c.file)
		if k, err := client.New(c.cfg); err != nil || !k.Settings().RootCAs.Equal(c.want) {
			t.Errorf("%+v: the client has other authorities; error: %v", c, err)
		}
	}
	if _, err := client.New(client.Config{}); err == nil || !strings.HasPrefix(err.Error(), "ONCED_CA: ") {
		t.Errorf("got %v for a missing file", err)
	}
}
