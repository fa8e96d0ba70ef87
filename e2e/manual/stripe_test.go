//go:build e2e

package manual

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/lab/postgres"
	"github.com/onced/onced/lab/testenv"
)

// TestStripeRecipe runs the service of docs/recipes.md with Stripe's library against a mock. It changes only the addresses,
// the wait, and the time limits of the processes that it interrupts. The scenarios are in test/stripe.mjs.
func TestStripeRecipe(t *testing.T) {
	testenv.NodeModules(t, "express", "pg", "stripe")
	t.Parallel()
	_, section, _ := strings.Cut(rig.ReadFile(t, rig.Root+"/docs/recipes.md"), "\n## Charge cards with Stripe\n")
	block := func(language string) string {
		_, text, _ := strings.Cut(section, "```"+language+"\n")
		text, _, _ = strings.Cut(text, "```")
		return text
	}
	dir := t.TempDir()
	for name, text := range map[string]string{
		"server.mjs": rig.EditExample(t, block("js"),
			"STRIPE_KEY, {", "STRIPE_KEY, { protocol: 'http', host: '127.0.0.1', port: process.env.MOCK_PORT, telemetry: false,",
			"wait: '30s'", "wait: '100ms'",
			"  pays:", "  ...JSON.parse(process.env.OPTIONS),\n  pays:",
			"app.listen(process.env.PORT || 3000)", "process.on('disconnect', () => process.exit(1))\n"+
				"const server = app.listen(0, '127.0.0.1', () => process.send(server.address().port))"),
		"schema.sql":      block("sql"),
		"stripe.mjs":      rig.ReadFile(t, "test/stripe.mjs"),
		"stripe-mock.mjs": rig.ReadFile(t, "test/stripe-mock.mjs"),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	installClients(t, dir)

	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	scenarios := exec.CommandContext(ctx, "node", "--test-reporter=spec", "stripe.mjs")
	scenarios.Dir = dir
	scenarios.Env = append(rig.PlainEnv(), "ONCED_NODES="+rig.StartNode(t, nil).API, "DATABASE_URL=postgres://shop@"+postgres.Start(t, nil)+"/postgres")
	out, err := scenarios.CombinedOutput()
	t.Logf("%s", out)
	if err != nil {
		t.Fatal(err)
	}
}
