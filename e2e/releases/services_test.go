//go:build e2e && linux

package releases

import (
	"net/http"
	"strings"
	"testing"

	"github.com/onced/onced/lab/testenv"
)

// TestOldProgramsInAPrivateService sends equal requests to the gateways and the middleware of 1.3.0 in two services.
func TestOldProgramsInAPrivateService(t *testing.T) {
	testenv.Processes(t)
	s, old := newSite(t, current(t), t.TempDir(), nil), withSetup.build(t, withSetup.source(t))
	tokens, lines := map[string]string{}, ""
	for name, flags := range map[string]string{"shop": "--tenant shop", "billing": "--service billing --private"} {
		out := strings.Split(s.command(strings.Fields("token new --role gateway "+flags)...), "\n")
		tokens[name], lines = out[0], lines+out[1]+"\n"
	}
	write(t, s.path("tokens"), lines)
	api := freeAddr(t)
	serve := []string{"serve", "--data-dir", s.path("data"), "--tokens-file", s.path("tokens"), "--http-addr", api, "--cluster-addr", freeAddr(t)}
	if out, err := run(s.dir, append([]string{old.onced}, serve...)...); err == nil || !strings.Contains(out+err.Error(), "tokens_file") {
		t.Fatalf("a node of 1.3.0 accepts the token of a private service: %s, %v", out, err)
	}
	awaitReady(t, spawn(t, append([]string{s.onced}, serve...)...), api, "/readyz")

	for name, token := range tokens {
		service, file := newService(t), s.path(name+".yaml")
		gateway, health, middleware := freeAddr(t), freeAddr(t), freeAddr(t)
		write(t, file, "gateway:\n  service: "+name+"\n  upstream: http://"+service.addr+"\n  account: header:X-Account\n  routes:\n    - match: POST /charge\n")
		p := spawn(t, old.onced, "gateway", "--config", file, "--nodes", "http://"+api, "--token", token, "--gateway-addr", gateway, "--http-addr", health)
		awaitReady(t, p, health, "/readyz")
		p = spawn(t, old.middleware, "-addr", middleware, "-node", "http://"+api, "-token", token, "-service", service.addr)
		awaitReady(t, p, middleware, "/readyz")
		for key, addr := range map[string]string{"a": gateway, "b": middleware} {
			req := charge("").with("X-Account: ann", "Idempotency-Key: "+key)
			if first, retry := s.sendTo(addr, req), s.sendTo(addr, req); first.Status != http.StatusCreated || first.replayed() || !retry.replayed() {
				t.Errorf("%s got %s, and then %s", name, first, retry)
			}
		}
		if charges := service.charges.Load(); charges != 2 {
			t.Errorf("%s has %d charges, want 2", name, charges)
		}
	}
}
