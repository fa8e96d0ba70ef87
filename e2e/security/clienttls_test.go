//go:build e2e && linux

package security

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/client"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/certtest"
	"github.com/onced/onced/lab/testenv"
)

// nodeWithTLS pays with concurrent calls, and exits before the result of a last one is stored.
const nodeWithTLS = `
const client = new (require('../../clients/node/onced.cjs').Client)()
const result = process.argv[1]
Promise.all([1, 2, 3, 4].map(i => client.once('node-' + i, () => result))).then(async results => {
  console.log(...new Set(results))
  console.log(await client.once('node-exit', () => {
    console.log(result)
    setImmediate(() => process.exit())
    return result
  }))
  await client.close()
})`

const phpWithTLS = `
require '../../examples/php/Onced.php';
$onced = new Onced([getenv('ONCED_NODES')], getenv('ONCED_CLUSTER_ID'), getenv('ONCED_TOKEN'), getenv('ONCED_CA'));
echo $onced->once('php', request: 'pay', timeout: 30, work: fn () => [$argv[1]])[0];`

// TestClientsWithTLS calls a node with TLS and a token. The clients for Python and Java have such tests of their own.
func TestClientsWithTLS(t *testing.T) {
	t.Parallel()
	keeper, environment := startSecureNode(t)
	command := func(t *testing.T, args ...string) *exec.Cmd {
		testenv.Programs(t, args[0])
		cmd := exec.CommandContext(t.Context(), args[0], args[1:]...)
		cmd.Env = append(os.Environ(), environment...)
		return cmd
	}
	wantReplay := func(t *testing.T, want string, args ...string) {
		for _, result := range []string{"first", "second"} {
			out, err := command(t, append(args, result)...).CombinedOutput()
			if err != nil || string(out) != want {
				t.Errorf("the %s run printed %q (%v), want %q", result, out, err, want)
			}
		}
	}
	t.Run("Go", func(t *testing.T) {
		for _, result := range []string{"first", "second"} {
			work := func(context.Context, client.Attempt) (string, error) { return result, nil }
			if got, err := client.Once(t.Context(), keeper, "go", work, nil); err != nil || got != "first" {
				t.Errorf("the %s call returned %q (%v)", result, got, err)
			}
		}
	})
	t.Run("Node.js", func(t *testing.T) { wantReplay(t, "first\nfirst\n", "node", "-e", nodeWithTLS) })
	t.Run("PHP", func(t *testing.T) { wantReplay(t, "first", "php", "-r", phpWithTLS) })
	t.Run("PHP without URLs in fopen", func(t *testing.T) {
		out, err := command(t, "php", "-d", "allow_url_fopen=0", "-d", "display_errors=1", "-r", phpWithTLS).CombinedOutput()
		if err == nil || !strings.Contains(string(out), "allow_url_fopen=1") {
			t.Errorf("got %q (%v), want an error that names the setting", out, err)
		}
	})
}

// startSecureNode starts a node with TLS and a token. It returns a client, and the environment for other clients.
func startSecureNode(t *testing.T) (*client.Client, []string) {
	t.Helper()
	authority, dir := certtest.New(t), t.TempDir()
	cert, key, tokens := filepath.Join(dir, "cert"), filepath.Join(dir, "key"), filepath.Join(dir, "tokens")
	authority.Issue(t, cert, key, "onced", time.Now().Add(time.Hour))
	created := rig.Run(t, "token", "new", "--tenant", "shop", "--role", "client", "--name", "job").Want(t, 0)
	token, line, _ := strings.Cut(created.Text, "\n")
	c := rig.NewCluster(t, 1, func(n *harness.Node) {
		n.Settings = harness.Settings{"no_auth": false, "tokens_file": tokens, "http_tls_cert": cert, "http_tls_key": key}
	})
	c.Must(os.WriteFile(tokens, []byte(line), 0o600))
	c.Must(c.Start())

	url := "https://" + c.Nodes[0].API
	keeper, err := client.New(client.Config{Nodes: []string{url}, Token: token, RootCAs: authority.Pool(), Timeout: rig.Timeout})
	c.Must(err)
	t.Cleanup(func() { _ = keeper.Close(context.Background()) })
	rig.Eventually(t, func() error {
		_, err := keeper.Reserve(t.Context(), rig.Reservation("ready", "test"))
		return err
	})
	return keeper, []string{
		"ONCED_NODES=" + url, "ONCED_TOKEN=" + token, "ONCED_CA=" + authority.File, "ONCED_CLUSTER_ID=" + keeper.ClusterID(),
	}
}
