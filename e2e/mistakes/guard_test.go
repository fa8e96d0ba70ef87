//go:build e2e && linux

package mistakes

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
)

// withOncePer returns a route whose guard reads the order of a payment.
func withOncePer(route harness.Settings) harness.Settings {
	return with(route, harness.Settings{"labels": harness.Settings{"order": "body:/order"}, "once_per": "order"})
}

// wantNewKeyGets pays again with a new key, and verifies that a gateway refuses that with a status and a text.
func (b *bank) wantNewKeyGets(t *testing.T, p payment, g *harness.Node, status int, text string) {
	t.Helper()
	rig.Eventually(t, func() error { // A node can be without a leader for a moment.
		r, err := http.NewRequest(http.MethodPost, "http://"+g.Gateway+p.path, strings.NewReader(fmt.Sprintf(`{"order":%q}`, p.key)))
		if err != nil {
			return err
		}
		r.Header = http.Header{"Content-Type": {"application/json"}, "Idempotency-Key": {"again-" + p.key}, "X-Account": {p.account}}
		before := b.count(p)
		got, err := rig.GatewayClient.Do(r)
		if err != nil {
			return err
		}
		defer got.Body.Close()
		body, err := io.ReadAll(got.Body)
		if b.count(p) != before {
			t.Fatalf("%s has charged %v with a new key", g.Name, p)
		}
		if got.StatusCode != status || !strings.Contains(string(body), text) {
			return fmt.Errorf("%s responded with %d %s, %v", g.Name, got.StatusCode, body, err)
		}
		return nil
	})
}

// TestMistakeGuardRollout adds a guard to one gateway after the other, and then goes back to the old file.
func TestMistakeGuardRollout(t *testing.T) {
	t.Parallel()
	b, secret, c := newBank(t), rig.NewSecret(t), rig.NewCluster(t, 1, nil)
	startNew(c)
	plain, guarded := named(b.block(accountRoute("/pay")), "shop"), named(b.block(withOncePer(accountRoute("/pay"))), "shop")
	var gateways []*harness.Node
	for i := range 3 {
		gateways = append(gateways, startStandalone(c, newStandalone(c, fmt.Sprint("g", i+1), secret, plain)))
	}
	reloaded, restarted, last := gateways[0], gateways[1], gateways[2]
	old, paid := payments("/pay", "old"), payments("/pay", "paid")
	b.wantOnce(t, old, gateways...)

	c.Must(rig.ContainsAll(reloadGateway(c, reloaded, guarded), "reloaded the routes"))
	b.wantOnce(t, paid, reloaded)
	setGateway(restarted, guarded)
	b.wantNewKeyGets(t, paid[0], startStandalone(c, restarted), 409, "guard_already_done")
	b.wantOnce(t, old, reloaded, restarted)
	b.wantOnce(t, payments("/pay", "meanwhile"), last)
	if text := last.LogTail(1000) + c.Operate("status").Want(t, 0).Text; strings.Contains(text, "responds with 503") || strings.Contains(text, "a gap") {
		t.Errorf("the rollout has caused a refusal or a gap:\n%s", text)
	}

	const harm = "paid orders could be paid again"
	c.Must(rig.ContainsAll(reloadGateway(c, reloaded, plain), "reload failed", "once_per (", harm))
	b.wantNewKeyGets(t, paid[0], reloaded, 409, "guard_already_done")
	setGateway(restarted, plain)
	b.wantNewKeyGets(t, paid[0], startStandalone(c, restarted), 503, "")
	c.Await([]string{"status"}, "degraded", harm)
	acceptRoutes(c, "10 live keys", "IS LOST: "+harm, "do not wait")
	b.wantOnce(t, append(paid, payments("/pay", "later")...), gateways...)
	if text := c.Await([]string{"routes"}, "retired").Text + c.Operate("status").Text; strings.Contains(text, "a gap") {
		t.Errorf("the removal has opened a gap:\n%s", text)
	}
}
