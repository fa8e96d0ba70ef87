//go:build e2e && slow

package packaging

import (
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
)

// TestBundlers installs the package in testdata/shop, builds that shop with each tool, and pays orders there.
func TestBundlers(t *testing.T) {
	begin(t)
	require(t, "npm", "npm", "--version")
	s := newProject(t).with("NEXT_TELEMETRY_DISABLED=1", "NO_COLOR=1", "npm_config_audit=false", "npm_config_update_notifier=false", "npm_config_ignore_scripts=true")
	must(t, os.CopyFS(s.dir, os.DirFS("testdata/shop")))
	s.run(t, `npm ci --prefer-offline && npm pack "$1/clients/node" && npm install --prefer-offline ./onced-*.tgz`, repository(t))
	s = s.with("PATH=" + filepath.Join(s.dir, "node_modules/.bin") + ":" + os.Getenv("PATH"))

	const (
		esbuild = "esbuild server.mjs --bundle --platform=node "
		next    = "next start --hostname 127.0.0.1 --port 0"
	)
	for _, c := range []struct{ name, build, start string }{
		{"esbuild ESM", esbuild + "--format=esm --outfile=out.mjs", "node out.mjs"},
		{"esbuild ESM minified", esbuild + "--format=esm --minify --outfile=out.mjs", "node out.mjs"},
		{"esbuild CommonJS minified", esbuild + "--format=cjs --minify --outfile=out.cjs", "node out.cjs"},
		{"Next.js with Turbopack", "next build", next},
		{"Next.js with webpack", "next build --webpack", next},
	} {
		t.Run(c.name, func(t *testing.T) {
			shop := newShop(t, s, c.start)
			shop.run(t, c.build)
			shop.start()
			shop.payOnce("1", "by mail")
			shop.crashAndResume("by mail")
		})
	}
	for _, loader := range []string{"ssrLoadModule", "runner"} {
		t.Run("Vite with "+loader, func(t *testing.T) {
			shop, source := newShop(t, s, "node dev.mjs "+loader), read(t, "testdata/shop/checkout.mjs")
			s.write(t, "checkout.mjs", source)
			shop.start()
			shop.payOnce("1", "by mail")
			probes := 0
			for _, way := range []string{"air", "sea"} {
				source = "// Each edit also moves the registration.\n" + source
				shop.waitFor("the new function", func() bool {
					probes++
					order := "probe" + strconv.Itoa(probes)
					if shop.post("pay", order, order) == "by "+way {
						return true
					}
					// Save the edit until it takes effect, because Vite ignores a change within 50 ms of the previous one.
					s.write(t, "edited", strings.Replace(source, "by mail", "by "+way, 1))
					s.run(t, "mv edited checkout.mjs")
					return false
				})
				shop.payOnce(way, "by "+way)
			}
			shop.payOnce("1", "by mail")
			shop.crashAndResume("by sea")
		})
	}
}

// shop is a server of testdata/shop, with its own node and ledger.
type shop struct {
	shell
	t                   *testing.T
	script, ledger, url string
	kill                func()
}

func newShop(t *testing.T, s shell, script string) *shop {
	ledger := filepath.Join(t.TempDir(), "ledger")
	must(t, os.WriteFile(ledger, nil, 0o600))
	return &shop{shell: s.with(startNode(t, binary(t), "gateway")...).with("LEDGER=" + ledger), t: t, script: script, ledger: ledger}
}

var printedURL = regexp.MustCompile(`http://127\.0\.0\.1:\d+\n`)

// start starts the server, without sending it a request.
func (s *shop) start() {
	output, err := os.Create(filepath.Join(s.t.TempDir(), "output"))
	must(s.t, err)
	defer output.Close()
	cmd := s.command("exec " + s.script)
	cmd.Stdout, cmd.Stderr = output, output
	must(s.t, cmd.Start())
	s.kill = sync.OnceFunc(func() {
		cmd.Process.Kill()
		cmd.Wait()
		s.t.Logf("%s:\n%s", s.script, read(s.t, output.Name()))
	})
	s.t.Cleanup(s.kill)
	s.waitFor("the server", func() bool {
		s.url = strings.TrimSpace(printedURL.FindString(read(s.t, output.Name())))
		return s.url != ""
	})
}

func (s *shop) waitFor(what string, done func() bool) {
	s.t.Helper()
	for deadline := time.Now().Add(time.Minute); !done(); time.Sleep(100 * time.Millisecond) {
		if time.Now().After(deadline) {
			s.t.Fatalf("timed out waiting for %s", what)
		}
	}
}

// post returns the body of the response, or the text of an error.
func (s *shop) post(route, key, order string) string {
	client := http.Client{Timeout: time.Minute}
	response, err := client.Post(s.url+"/"+route+"?key="+key+"&order="+order, "", nil)
	if err != nil {
		return err.Error()
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	must(s.t, err)
	return string(body)
}

// count returns how often the ledger has an effect for an order.
func (s *shop) count(effect, order string) int {
	return strings.Count(read(s.t, s.ledger), effect+" "+order+"\n")
}

// payOnce sends two keys for an order to both routes, and checks that it is charged and shipped once.
func (s *shop) payOnce(order, result string) {
	s.t.Helper()
	for _, route := range []string{"pay", "renew"} {
		if got := s.post(route, order, order); got != result {
			s.t.Fatalf("order %s at /%s: got %q, want %q", order, route, got, result)
		}
		if got := s.post(route, order+"-again", order); !strings.Contains(got, "guard_already_done") {
			s.t.Fatalf("order %s at /%s with a second key: got %q, want guard_already_done", order, route, got)
		}
	}
	if s.count("charged", order) != 1 || s.count("shipped", order) != 1 {
		s.t.Fatalf("order %s is not charged and shipped once:\n%s", order, read(s.t, s.ledger))
	}
}

// crashAndResume sends the order whose charge kills the server, and checks that the next server finishes it by itself.
func (s *shop) crashAndResume(result string) {
	s.t.Helper()
	if got := s.post("pay", "crash", "crash"); s.count("charged", "crash") != 1 || s.count("shipped", "crash") != 0 {
		s.t.Fatalf("the server has not died during the charge: %s", got)
	}
	s.kill()
	s.start()
	s.waitFor("the resume", func() bool { return s.count("shipped", "crash") > 0 })
	s.payOnce("crash", result)
}
