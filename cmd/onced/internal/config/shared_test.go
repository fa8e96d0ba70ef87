package config

import (
	"strings"
	"testing"

	"github.com/onced/onced/gateway"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/internal/tokens"
	"github.com/onced/onced/internal/usertext"
)

// TestSharedDigests verifies that the digests stay the same in later releases.
func TestSharedDigests(t *testing.T) {
	s := Serve{GatewaySecret: usertext.Secret{Value: []byte("secret")}}
	got := s.Shared(&gateway.Config{Routes: []routes.Route{{Match: "POST /pay"}}}, nil)
	if got["gateway_secret_file"] != "digest 5a2ebcb7" || got["gateway.routes"] != "digest eb0ecc83" {
		t.Errorf("got %v", got)
	}
}

func TestSharedTokens(t *testing.T) {
	shared := func(lines ...string) string {
		table, err := tokens.Parse([]byte(strings.Join(lines, "\n")))
		if err != nil {
			t.Fatal(err)
		}
		return new(Serve).Shared(nil, table)["tokens_file"]
	}
	a, b := "sha256:"+strings.Repeat("a", 64)+" acme client", "sha256:"+strings.Repeat("b", 64)+" acme client"
	if shared(a, b) != shared(b, "# comment", a) {
		t.Error("the order of the lines changes the digest")
	}
	if shared(a) == shared(b) || shared(a) == shared(a+",admin") {
		t.Error("another token or role does not change the digest")
	}
}
