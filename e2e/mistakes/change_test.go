//go:build e2e && linux

package mistakes

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
)

// TestMistakeAcceptedScope changes the scope on the gateways of three nodes while clients pay and retry, and kills the
// leader during the gap. One gateway reloads before the change is accepted, and the others afterward.
func TestMistakeAcceptedScope(t *testing.T) {
	t.Parallel()
	b := newBank(t)
	c := startWithGateways(t, 3, named(b.block(accountRoute("/pay")), "shop"))
	changed := named(b.block(with(accountRoute("/pay"), harness.Settings{"scope": "route"})), "shop")
	payers := b.startCrowd("/pay", c.Nodes...)
	payers.wait()
	reloadGateway(c, c.Nodes[0], changed)
	payers.wait()
	slow := b.acceptInFlight(c, c.Nodes, "scope")
	reloadGateway(c, c.Nodes[1], changed)
	payers.wait()
	killLeader(c, payers)
	reloadGateway(c, c.Nodes[2], changed)
	payers.wait()
	slow()
	payers.stop()
	for _, n := range c.Nodes {
		b.wantOnce(t, payments("/pay", n.Name), n)
	}
}

// TestMistakeAcceptedSecret restarts three gateways with another secret, one by one, while clients pay and retry. It kills
// the leader during the gap. The accounts depend on the secret.
func TestMistakeAcceptedSecret(t *testing.T) {
	t.Parallel()
	b, c := newBank(t), rig.NewCluster(t, 3, nil)
	startNew(c)
	block := with(named(b.block(accountRoute("/pay")), "shop"), harness.Settings{"account": "authorization"})
	old, next := rig.NewSecret(t), rig.NewSecret(t)
	var gateways []*harness.Node
	for i := range 3 {
		gateways = append(gateways, startStandalone(c, newStandalone(c, fmt.Sprint("g", i+1), old, block)))
	}
	change := func(g *harness.Node) {
		g.Settings["gateway_secret_file"] = next
		startStandalone(c, g)
	}
	payers := b.startCrowd("/pay", gateways...)
	payers.wait()
	change(gateways[0])
	payers.wait()
	slow := b.acceptInFlight(c, gateways, "secret")
	change(gateways[1])
	payers.wait()
	killLeader(c, payers)
	change(gateways[2])
	payers.wait()
	slow()
	payers.stop()
	for _, g := range gateways {
		b.wantOnce(t, payments("/pay", g.Name), g)
	}
}

// acceptInFlight accepts the change that the first gateway asks for, while payments of the others are in flight at the
// bank. It returns the result of retryMeanwhile for them.
func (b *bank) acceptInFlight(c *rig.Cluster, gateways []*harness.Node, setting string) (verify func()) {
	b.t.Helper()
	list := payments("/pay", "slow")
	b.startSlow(list, gateways[1:]...)
	began := time.Now()
	acceptRoutes(c, setting)
	b.finishSlow(began)
	return b.retryMeanwhile(list, gateways...)
}

// TestMistakeReload reloads a gateway with one change after the other, and repeats its payments.
func TestMistakeReload(t *testing.T) {
	t.Parallel()
	b, route := newBank(t), plainRoute("/orders/{id}/pay")
	original := b.block(route)
	changing := func(option string, value any) harness.Settings {
		return b.block(with(route, harness.Settings{option: value}))
	}
	c := startWithGateways(t, 1, original)
	n := c.Nodes[0]
	for _, change := range []struct {
		name    string
		block   harness.Settings
		refused string // the option that the log names
	}{
		{"scope", changing("scope", "route"), "scope"},
		{"tenant", with(original, harness.Settings{"account": "single"}), "account"},
		{"key_from", changing("key_from", []string{"body:/order"}), "key_from"},
		{"acp", changing("contract", "acp"), "contract"},
		{"fingerprint", changing("fingerprint", harness.Settings{"ignore_fields": []string{"/note"}}), "fingerprint"},
		{"timeout", changing("timeout", "45s"), ""},
		{"new-route", b.block(route, with(plainRoute("/refunds"), harness.Settings{"scope": "route"})), ""},
		{"variable", changing("match", "POST /orders/{order}/pay"), ""},
		{"stripe", changing("contract", "stripe"), ""},
		{"service", named(original, "shop"), ""},
	} {
		list := payments("/orders/1/pay", change.name)
		b.wantOnce(t, list, n)
		line := reloadGateway(c, n, change.block)
		t.Run(change.name, func(t *testing.T) {
			b.wantOnce(t, list, n)
			want := []string{"reloaded the routes"}
			if change.refused != "" {
				want = []string{"reload failed", change.refused + " (", "undo the change", "onced routes accept"}
			}
			if err := rig.ContainsAll(line, want...); err != nil {
				t.Error(err)
			}
		})
		c.Must(rig.ContainsAll(reloadGateway(c, n, original), "reloaded the routes"))
	}
	reloadGateway(c, n, changing("match", "PSOT /refunds"))
	c.Await([]string{"status"}, "degraded", "could not reload its settings")
	reloadGateway(c, n, original)
	c.Await([]string{"status"}, "healthy")
}

// TestMistakeAcceptedFingerprint repeats a payment whose record has an older fingerprint. With the advice fix, the client
// would use a new key and pay twice.
func TestMistakeAcceptedFingerprint(t *testing.T) {
	t.Parallel()
	b, p := newBank(t), payment{"ann", "/pay", "older"}
	c := startWithGateways(t, 1, b.block(plainRoute("/pay")))
	n := c.Nodes[0]
	b.wantOnce(t, []payment{p}, n)
	reloadGateway(c, n, b.block(with(plainRoute("/pay"), harness.Settings{"fingerprint": harness.Settings{"body": "raw"}})))
	acceptRoutes(c, "fingerprint")
	rig.Eventually(t, func() error {
		r := p.settle(n)
		if r.Status == 201 {
			return fmt.Errorf("the accepted change is not active: %s", r)
		}
		if r.Status != 409 || r.Advice() != "stop" || b.count(p) != 1 {
			t.Errorf("a retry of an older payment has %d charges, and gets %s", b.count(p), r)
		}
		return nil
	})
}

// TestMistakeRestart restarts a node with another scope for one of its routes. The cluster then needs its vote.
func TestMistakeRestart(t *testing.T) {
	t.Parallel()
	b := newBank(t)
	original := b.block(plainRoute("/pay"), plainRoute("/refund"))
	c := startWithGateways(t, 3, original)
	paid := payments("/pay", "paid")
	b.wantOnce(t, paid, c.Nodes...)
	changed, same, gone := c.Nodes[0], c.Nodes[1], c.Nodes[2]
	c.Kill(changed, gone)
	setGateway(changed, b.block(with(plainRoute("/pay"), harness.Settings{"scope": "route"}), plainRoute("/refund")))
	c.StartNodes(changed)

	b.wantOnce(t, payments("/refund", "refund"), changed)
	b.wantRefused(t, slices.Concat(paid, payments("/pay", "new")), changed)
	b.wantOnce(t, slices.Concat(paid, payments("/pay", "new")), same)
	awaitLog(t, changed, "responds with 503", "scope (", "onced routes accept")
	c.Await([]string{"status"}, "responds with 503", "scope (")
	c.Must(rig.ContainsAll(reloadGateway(c, changed, original), "reloaded the routes"))
	b.wantOnce(t, paid, changed)
}

// TestMistakeOtherSecret starts standalone gateways that have the same route, but different secrets.
func TestMistakeOtherSecret(t *testing.T) {
	t.Parallel()
	c := rig.NewCluster(t, 1, nil)
	startNew(c)
	start := func(name string, block harness.Settings) *harness.Node {
		return startStandalone(c, newStandalone(c, name, rig.NewSecret(t), with(block, harness.Settings{"account": "authorization"})))
	}
	const doubt = "runs with other settings than live keys"

	// Separate services share a cluster, and can use the same keys.
	share := func(path string, name func(harness.Settings, string) harness.Settings) (gateways []*harness.Node) {
		banks := []*bank{newBank(t), newBank(t)}
		for round := range 2 {
			for i, b := range banks {
				if service := fmt.Sprint(path[1:], i); round == 0 {
					gateways = append(gateways, start(service, name(b.block(plainRoute(path)), service)))
				}
				b.wantOnce(t, payments(path, "order"), gateways[i])
			}
		}
		return gateways
	}
	for _, g := range share("/named", named) {
		if text := g.LogTail(1000) + c.Operate("status").Want(t, 0).Text; strings.Contains(text, doubt) {
			t.Errorf("services with different names get a warning:\n%s", text)
		}
	}
	share("/unnamed", func(block harness.Settings, _ string) harness.Settings { return block })

	b, paid := newBank(t), payments("/pay", "paid")
	g := start("shop", named(b.block(plainRoute("/pay")), "shop"))
	b.wantOnce(t, paid, g)
	g.Settings["gateway_secret_file"] = rig.NewSecret(t)
	b.wantRefused(t, paid, startStandalone(c, g))
	awaitLog(t, g, "responds with 503", "the secret", "gateway_secret_file")

	// Without a name, the cluster cannot tell a changed secret from another service.
	g = start("nameless", b.block(plainRoute("/refund")))
	b.wantOnce(t, payments("/refund", "refund"), g)
	g.Settings["gateway_secret_file"] = rig.NewSecret(t)
	awaitLog(t, startStandalone(c, g), `POST /refund\" `+doubt, "the secret", "set service")
	c.Await([]string{"status"}, `POST /refund" `+doubt)
}

// TestMistakeGrowth grows the single node of the README to three.
func TestMistakeGrowth(t *testing.T) {
	t.Parallel()
	grow(t, "")
}

// grow writes keys with a single node that has no secret, and then adds a secret and two nodes. writer is the binary that
// writes the keys, or "" for the usual one.
func grow(t *testing.T, writer string) {
	b := newBank(t)
	c := rig.NewCluster(t, 1, func(n *harness.Node) { setGateway(n, b.block(lookupRoute("/charge", "/charges"))) })
	first, paid := c.Nodes[0], payments("/charge", "single")
	if writer != "" {
		first.Binary = writer
		setGateway(first, withOldNames(b.block(lookupRoute("/charge", "/charges"))))
	}
	startNew(c)
	b.wantOnce(t, paid, first)
	c.Must(c.Stop())

	setGateway(first, b.block(lookupRoute("/charge", "/charges")))
	secret := rig.NewSecret(t)
	first.Binary, first.Settings["cluster_secret_file"] = "", secret
	c.StartNodes()
	for range 2 {
		n, err := c.Add(first)
		c.Must(err)
		n.Settings["cluster_secret_file"] = secret
		c.StartNodes(n)
	}
	replayAll := func() {
		t.Helper()
		for _, n := range slices.Backward(c.Nodes) {
			b.wantOnce(t, paid, n)
		}
	}
	replayAll()
	awaitVoters(c, 3)
	for _, n := range c.Nodes {
		more := payments("/charge", n.Name)
		b.wantOnce(t, more, n)
		paid = append(paid, more...)
	}
	c.Must(c.Stop())
	c.StartNodes()
	replayAll()
	c.Await([]string{"status"}, "healthy")
}

// TestMistakeCatchAllPage cuts a connection before the charge. The mistyped lookup reaches an HTML page.
func TestMistakeCatchAllPage(t *testing.T) {
	t.Parallel()
	b, p := newBank(t), payment{"ann", "/pay", "cut"}
	c := startWithGateways(t, 1, b.block(lookupRoute("/pay", "/chrages")))
	n := c.Nodes[0]
	b.locked(func() { b.dropped[p.key] = true })
	rig.Eventually(t, func() (err error) {
		if r := p.send(n); r.Status/100 == 2 {
			t.Fatalf("a payment with %d charges succeeded: %s", b.count(p), r)
		}
		b.locked(func() {
			if b.lookups["/chrages/cut"] < 2 { // The second shows that the first has not settled the key.
				err = fmt.Errorf("the lookups are %v", b.lookups)
			}
		})
		return err
	})
	awaitLog(t, n, "also returns 200 for a key that does not exist")
	c.Must(rig.ContainsAll(reloadGateway(c, n, b.block(lookupRoute("/pay", "/charges"))), "reloaded the routes"))
	b.wantOnce(t, []payment{p}, n)
}
