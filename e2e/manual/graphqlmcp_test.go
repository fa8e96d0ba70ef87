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
	"github.com/onced/onced/lab/testenv"
)

// TestGraphQLAndMCP runs the servers of examples/graphql and examples/mcp, and calls them with Apollo Client and the MCP
// SDKs. The scenarios are in test/recipes.mjs. Only the shop, which counts the charges, is not from the examples.
func TestGraphQLAndMCP(t *testing.T) {
	testenv.NodeModules(t, "@apollo/client", "@apollo/server", "@modelcontextprotocol/sdk")
	testenv.Python(t, "httpx2", "mcp", "uvicorn")
	t.Parallel()
	for _, recipe := range []struct{ name, example, extension, command string }{
		{"graphql", "graphql", ".mjs", "node server.mjs"},
		{"mcp-node", "mcp", ".mjs", "node server.mjs"},
		{"mcp-python", "mcp", ".py", "python3 -m uvicorn server:app"},
	} {
		t.Run(recipe.name, func(t *testing.T) {
			t.Parallel()
			files := map[string]string{}
			for _, name := range []string{"once" + recipe.extension, "server" + recipe.extension} {
				files[name] = rig.ReadFile(t, filepath.Join(rig.Root, "examples", recipe.example, name))
			}
			for _, path := range []string{"test/recipes.mjs", "test/shop.mjs", "test/shop.py", "test/agent.py", "test/decorated.py"} {
				files[filepath.Base(path)] = rig.ReadFile(t, path)
			}
			dir := t.TempDir()
			for name, text := range files {
				if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			installClients(t, dir)

			service := rig.FreeAddr(t)
			_, port, _ := strings.Cut(service, ":")
			env := append(rig.PlainEnv(), "ONCED_NODES="+rig.StartNode(t, nil).API, "PORT="+port, "UVICORN_PORT="+port,
				"RECIPE="+recipe.name, "PROVIDER="+rig.FreeAddr(t), "STOPPED_NODE=http://"+rig.FreeAddr(t))
			server := exec.Command("bash", "-c", "exec "+recipe.command)
			server.Dir, server.Env = dir, env
			startInBackground(t, server)
			t.Cleanup(func() { server.Process.Kill() }) // After a failure, it would wait for a charge that never ends.
			waitResponse(t, "http://"+service+"/")

			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
			defer cancel()
			scenarios := exec.CommandContext(ctx, "node", "--test-reporter=spec", "recipes.mjs")
			scenarios.Dir, scenarios.Env = dir, env
			out, err := scenarios.CombinedOutput()
			t.Logf("%s", out)
			if err != nil {
				t.Fatal(err)
			}
		})
	}
}
