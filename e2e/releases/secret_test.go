//go:build e2e && long && linux

package releases

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/saved"
	"github.com/onced/onced/lab/testenv"
)

// TestSecretFromWindows upgrades a cluster whose secret's file has a byte order mark, one node at a time, and then corrects
// the file in the same way, and imports a key. Commit fafb2f4 took the mark for a part of the secret. The secret determines
// the tenants, so a mistake would charge again.
func TestSecretFromWindows(t *testing.T) {
	testenv.Processes(t)
	for _, r := range released[1:] { // The first release needs a migration.
		t.Run(string(r), func(t *testing.T) { upgradeSecret(t, r.build(t, r.source(t)).onced) })
	}
}

func upgradeSecret(t *testing.T, old string) {
	const secret = "5c1f0b6e9d3a4782b1e6c09f7a2d8354\n"
	for _, form := range []string{"Notepad", "PowerShell"} {
		t.Run(form, func(t *testing.T) {
			dir, shop := t.TempDir(), newService(t)
			config, marked, plain := filepath.Join(dir, "onced.yaml"), filepath.Join(dir, "marked"), filepath.Join(dir, "plain")
			settings := "gateway: {upstream: 'http://" + shop.addr + "', tenant: authorization, routes: [match: POST /charge]}\n"
			write(t, config, settings)
			write(t, marked, string(saved.Forms(secret)[form]))
			write(t, plain, secret)
			var peers, apis, gateways [3]string
			var running [3]*harness.Process
			for i := range peers {
				peers[i], apis[i], gateways[i] = fmt.Sprintf("n%d=%s", i, freeAddr(t)), freeAddr(t), freeAddr(t)
			}
			launch := func(i int, onced, secretFile string) {
				name, addr, _ := strings.Cut(peers[i], "=")
				running[i] = spawn(t, onced, "serve", "--config", config, "--node-id", name, "--data-dir", filepath.Join(dir, name), "--cluster-addr", addr,
					"--peers", strings.Join(peers[:], ","), "--http-addr", apis[i], "--gateway-addr", gateways[i], "--cluster-secret-file", secretFile)
			}
			orders := int64(0)
			orderAndRetryAll := func() {
				orders++
				for i := range running {
					awaitReady(t, running[i], apis[i], "/readyz")
					for order := range orders {
						r := request{Method: "POST", Target: "/charge"}.body("application/json", "{}").with("Host: shop", "Authorization: Bearer a", fmt.Sprint("Idempotency-Key: o", order))
						eventually(t, func() error {
							got, err := r.send(gateways[i])
							if err == nil && got.Status != 201 {
								return fmt.Errorf("got %s", got)
							}
							return err
						})
					}
				}
				if shop.charges.Load() != orders {
					t.Fatalf("%d orders were charged %d times", orders, shop.charges.Load())
				}
			}
			for i := range running {
				launch(i, old, marked)
			}
			orderAndRetryAll()
			write(t, config, upgradeSettings(settings))
			for i := range running {
				running[i].Kill()
			}
			for i := range running {
				launch(i, current(t).onced, marked)
			}
			orderAndRetryAll()
			for i := range running {
				running[i].Kill()
				launch(i, current(t).onced, plain)
				orderAndRetryAll()
			}
			keys := filepath.Join(dir, "keys.csv")
			write(t, keys, fmt.Sprintf("key,account,status,response\no%d,Bearer a,201,done\n", orders))
			_, err := run(dir, current(t).onced, "import", "csv", keys, "--nodes", "http://"+apis[0], "--for", "gateway", "--config", config, "--gateway-secret-file", plain)
			must(t, err)
			shop.charges.Add(1) // for the imported order
			orderAndRetryAll()
		})
	}
}
