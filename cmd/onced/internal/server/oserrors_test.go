package server

import (
	"io"
	"net"
	"strings"
	"testing"

	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/cmd/onced/internal/config"
	"github.com/onced/onced/internal/disk"
)

// TestStartExplainsSystemErrors checks that a refusal names the setting, and already contains the cause and the fix.
func TestStartExplainsSystemErrors(t *testing.T) {
	used, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer used.Close()
	for setting, change := range map[string]func(*config.Gateway){
		"http_addr":    func(g *config.Gateway) { g.HTTPAddr = used.Addr().String() },
		"gateway_addr": func(g *config.Gateway) { g.GatewayAddr = used.Addr().String() },
		"token_file":   func(g *config.Gateway) { g.TokenFile = t.TempDir() },
		"ca":           func(g *config.Gateway) { g.CA = t.TempDir() },
	} {
		g := newGateway(io.Discard, "http://"+used.Addr().String())
		change(&g.settings)
		err := g.run(t.Context())
		if !cli.Refused(err) || !strings.HasPrefix(err.Error(), setting+": ") || !strings.Contains(err.Error(), "; ") || disk.Explain(err).Error() != err.Error() {
			t.Errorf("%s: got error %v", setting, err)
		}
	}
}
