//go:build e2e && linux

package mistakes

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/onced/onced/client"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
)

// procedureBlocks returns the code blocks between a heading of the manual and the next one.
func procedureBlocks(t *testing.T, page, heading string, want int) (blocks []string) {
	t.Helper()
	_, section, _ := strings.Cut(rig.Recipe(t, page), "# "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n#")
	for _, match := range regexp.MustCompile("(?s)```\\w+\n(.*?)```").FindAllStringSubmatch(section, -1) {
		blocks = append(blocks, strings.TrimSpace(strings.ReplaceAll(match[1], "\n   ", "\n")))
	}
	if len(blocks) != want {
		t.Fatalf("%s has %d code blocks under %q, but the test runs %d", page, len(blocks), heading, want)
	}
	return blocks
}

// TestReplaceToken replaces the token of a cluster that was set up by hand, and retries a job that has no account.
func TestReplaceToken(t *testing.T) {
	t.Parallel()
	var secrets []string
	var lines string
	for _, match := range regexp.MustCompile(`onced (token new .*) >`).FindAllStringSubmatch(rig.Recipe(t, "docs/cluster.md"), -1) {
		secret, line, _ := strings.Cut(rig.Run(t, strings.Fields(match[1])...).Want(t, 0, "does not limit").Text, "\n")
		secrets, lines = append(secrets, secret), lines+line
	}
	file := t.TempDir() + "/tokens"
	c := rig.SecuredCluster{Cluster: rig.NewCluster(t, 1, func(n *harness.Node) { n.Settings["no_auth"], n.Settings["tokens_file"] = false, file }), Root: secrets[0]}
	c.Save(file, lines)
	c.StartNodes()
	charges := 0
	pay := func(token string) {
		t.Helper()
		k, err := client.New(client.Config{Nodes: c.URLs(), Token: token})
		c.Must(err)
		defer k.Close(t.Context())
		got, err := client.Once(t.Context(), k, "invoice-7", func(context.Context, client.Attempt) (int, error) {
			charges++
			return charges, nil
		}, nil)
		if got != 1 || charges != 1 {
			t.Fatalf("got %d and the error %v after %d charges, want the first charge", got, err, charges)
		}
	}
	pay(secrets[1])

	create := procedureBlocks(t, "docs/security.md", "Replace a token", 1)[0]
	token, notes, _ := strings.Cut(c.AsRoot(strings.Fields(create)[1:]...).Want(t, 0, "Default tenant: payments.").Text, "\n")
	if strings.Contains(notes, "warning") {
		t.Errorf("the documented replacement prints %s", notes)
	}
	pay(token)
	c.AsRoot("token", "list").Want(t, 0, "DEFAULT TENANT\n", " payments\n")
	c.AsRoot("token", "create", "--name", "careless", "--role", "gateway").Want(t, 0, "Default tenant: default.", "warning: ", `has "payments"`)
}

// TestSellWithoutMajority sells 100 times while two nodes are down, at a node's gateway and a standalone one. Then every
// client retries.
func TestSellWithoutMajority(t *testing.T) {
	t.Parallel()
	steps := procedureBlocks(t, "docs/rollout.md", "Sell without a majority", 2)
	b := newBank(t)
	block := func(more harness.Settings) harness.Settings {
		return named(b.block(with(accountRoute("/pay"), more), plainRoute("/plain")), "shop")
	}
	secret := t.TempDir() + "/secret"
	c := rig.NewCluster(t, 3, func(n *harness.Node) {
		setGateway(n, block(nil))
		n.Settings["gateway_secret_file"], n.Settings["request_timeout"] = secret, "2s"
	})
	c.Save(secret, strings.Repeat("0123456789abcdef", 4))
	startNew(c)
	edge := newStandalone(c, "edge", secret, block(nil))
	edge.Settings["request_timeout"] = "2s"
	gateways := []*harness.Node{c.Nodes[0], startStandalone(c, edge)}
	reload := func(more harness.Settings) {
		for _, g := range gateways {
			c.Must(rig.ContainsAll(reloadGateway(c, g, block(more)), "reloaded the routes"))
		}
	}
	sold := payments("/pay", "before")
	b.wantOnce(t, sold, gateways...)
	c.Nodes[1].Kill()
	c.Nodes[2].Kill()

	var observe []harness.Settings
	c.Must(yaml.Unmarshal([]byte(steps[0]), &observe))
	reload(observe[0])
	for i := range 10 {
		list := payments("/pay", fmt.Sprint("unrecorded", i))
		b.wantOnce(t, list, gateways[i%2])
		sold = append(sold, list...)
	}
	for _, g := range gateways {
		rig.AwaitCounts(t, g, map[string]float64{`onced_gateway_observed_total{result="unrecorded",route="POST /pay"}`: 50})
	}

	c.StartNodes(c.Nodes[1:]...)
	digest := regexp.MustCompile(`(\w+) +shop +POST /pay`).FindStringSubmatch(c.Await([]string{"routes"}, "POST /pay").Text)[1]
	start := strings.Replace(steps[1], "DIGEST", digest, 1)
	for _, g := range gateways {
		awaitLog(t, g, start)
	}
	c.Await([]string{"gap", "start", "--dry-run"}, "POST /pay", "POST /plain", "RUNS AGAIN")
	c.Await([]string{"status"}, "NOT RECORDED", "run onced gap start")
	c.Await([]string{"gap", "end", "--dry-run"}, "nothing to end")
	c.Succeed(strings.Fields(start + " --yes")[1:]...)
	c.Await([]string{"status"}, `for the route "POST /pay" of the service shop, because an operator has reported`)

	reload(nil)
	b.wantOnce(t, append(sold, payments("/pay", "after")...), gateways...)
}
