//go:build e2e

package manual

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/lab/testenv"
)

// TestOperationsGuide follows the manual from the setup of a cluster to its recovery. It takes all commands and settings
// from the text above the comment <!-- guide --> on each page, and fails if that has a command that it did not run.
func TestOperationsGuide(t *testing.T) {
	t.Parallel()
	g := newGuide(t)
	g.setUp()
	g.inspect()
	g.settleKeys()
	g.settleStep()
	g.run(1, "onced keys list --unconfirmed", "0 records")
	g.run(1, "onced keys check --all --reason", "0 records")
	g.settleRedisKey()
	g.upgrade()
	g.changeMembers()
	g.bringBackKeys()
	g.distrustTable()
	g.restore()
	g.recover()
	g.moveNode()
	g.changeRoute()
	g.run(1, "onced token new --tenant default --role metrics", "sha256:")
	g.run(1, "onced token new --service billing", "billing/default gateway")
	for _, command := range []string{
		"onced init", "onced renew n2", "onced renew n3", "onced renew --days", "onced deploy nodes", "onced retire",
		"onced connect billing", "onced connect reminders", "onced keys erase --service",
	} {
		g.command(command) // Package setupcmd, setup_linux_test.go, and TestSeveralServices test these.
	}
	g.checkCoverage()
}

// setUp starts a gateway that has a route with a lookup by key, and that follows the cluster through a restore.
func (g *guide) setUp() {
	g.setUpNodes()
	service := rig.NewHeldService(g.t)
	close(service.Release)
	g.gatewaySettings = strings.Replace(g.settings("nodes:"), "cluster_id:", "# cluster_id:", 1) + `gateway:
  service: payments
  upstream: ` + service.URL + `
  account: header:X-Account
  routes:
    - match: POST /charge
      lookup: GET /charges/{key}
`
	g.write(1, "/etc/onced/gateway.yaml", g.gatewaySettings)
	g.gatewayProcess = g.start(1, serveGateway)
	g.gateway = g.gatewayProcess.Gateway
	g.charge("false")
}

// setUpNodes sets up the nodes by hand, as docs/cluster.md says. They share a self-signed certificate, like those of many existing clusters.
func (g *guide) setUpNodes() {
	for _, prefix := range []string{"umask", "onced secret secret", "onced secret gateway-secret", "openssl req", "cp tls.crt",
		"onced token new --tenant default --role operator", "onced token new --tenant payments", "tail ", "head "} {
		g.run(1, prefix, "")
	}
	g.token, _, _ = strings.Cut(rig.ReadFile(g.t, g.dir+"/alice.txt"), "\n")
	g.exports = "export ONCED_NODES=https://10.0.0.1:8480,https://10.0.0.2:8480,https://10.0.0.3:8480 ONCED_CA=ca.crt ONCED_TOKEN=" + g.token
	for machine := 1; machine <= 3; machine++ {
		g.serve(machine, serveNode)
	}
	g.waitFor("onced status --ready && onced status")
	g.clusterID = hexID.FindString(g.run(1, "onced status", "healthy"))
}

func (g *guide) inspect() {
	g.run(1, "onced doctor", "0 errors", "doctor", "doctor || [ $? = 3 ]") // It warns that cluster_id is not set yet.
	g.run(1, "onced status --ready", "ready")
	g.run(1, "curl --cacert ca.crt https://NODE", `"ready"`, "NODE", "10.0.0.1")
	g.run(1, "curl http://GATEWAY", `"ready"`, "GATEWAY", "10.0.0.1")
	g.run(1, "curl -fsS -o cpu.pprof", "")
	digest := strings.TrimSpace(g.run(1, "printf", ""))
	g.run(1, "onced keys list --all-tenants --digest", "order-42", "DIGEST", digest)
	g.run(1, "onced keys get --tenant acme", "completed")
	g.run(1, "onced keys list --label", "0 records")
	g.run(1, "onced keys list --account", "order-42")
}

// settleKeys uses each way to settle a key for one of four unknown outcomes.
func (g *guide) settleKeys() {
	const list, single = "onced keys list --state unknown --all-tenants", "onced keys resolve --tenant acme order-42 --if-token 17 --outcome "
	o := &rig.Operator{Node: g.nodes[1], Token: g.token}
	o.LeaveUnknown(g.t, "acme", "", "POST /charge", 3)
	o.LeaveUnknown(g.t, "globex", "", "POST /refund", 1)
	g.run(1, list, "4 records")
	settle := func(key, outcome, want string) {
		record := g.run(1, "onced keys get --tenant acme", "unknown", "order-42", key)
		g.run(1, single+outcome, want, "order-42", key, "17", fencingToken.FindStringSubmatch(record)[1])
	}
	settle("order-0", "completed", "completed")
	settle("order-1", "released", "The key is free")
	g.run(1, "onced keys resolve --all-tenants --route", "1 settled", "START", "1h", "10m", "1ms --yes")
	g.command("onced keys resolve --report") // TestReportSettlesAnIncident runs it.
	g.run(1, list, "", "--all-tenants", "--all-tenants --output json >keys.json")
	g.run(1, "onced keys resolve --from", "1 settled", "keys.json", "keys.json --yes")
	g.run(1, "onced keys get --tenant acme", "ch_1", "order-42", "order-0")
}

// settleStep settles the unknown step of an unfinished operation, and then the operation. It also resumes two that have stopped.
func (g *guide) settleStep() {
	s := rig.Shop{T: g.t, API: g.nodes[1].API, Header: http.Header{"Authorization": {"Bearer " + g.token}, "Onced-Tenant": {"acme"}}}
	step := s.StopAt("order-43", "charge")
	g.run(1, "onced keys list --unfinished", "order-43")
	g.run(1, "onced keys resolve --tenant acme order-43", "does not run the step again", "21", fmt.Sprint(step.Token))
	s.CompleteStep(s.Start("order-43"))

	s.StopNamed("order-44")
	s.StopNamed("order-45")
	g.run(1, "onced keys resume --tenant acme", "resuming", "order-43", "order-44")
	g.run(1, "onced keys resume --all-tenants --reason 'the fix", "order-45", "--reason", "--yes --reason")
	s.CompleteStep(s.StartNamed("order-44"))
	s.CompleteStep(s.StartNamed("order-45"))
}

// settleRedisKey starts an operation at the Redis port, and settles it after its lease has expired.
func (g *guide) settleRedisKey() {
	send := func(command, want string) {
		script := `exec 3<>/dev/tcp/10.0.0.1/6380; printf '%s\r\n' "AUTH acme $ONCED_TOKEN" "` + command + `" QUIT >&3; cat <&3`
		if out, err := g.shell(1, script); err != nil || !strings.Contains(out, want) {
			g.t.Fatalf("%s: got the error %v, want %q in the reply:\n%s", command, err, want, out)
		}
	}
	send("SET idem:order-42 running NX EX 3600", "+OK\r\n+OK\r\n+OK")
	for end := time.Now().Add(rig.Timeout); !strings.Contains(g.run(1, "onced keys list --state unknown", ""), "onced:redis:0"); time.Sleep(50 * time.Millisecond) {
		if time.Now().After(end) {
			g.t.Fatal("the outcome of the Redis key does not become unknown")
		}
	}
	g.run(1, "onced keys resolve --tenant acme --scope onced:redis:0", "", "--value", "--yes --value")
	send("GET idem:order-42", `{"id":"ch_1"}`)
}

func (g *guide) upgrade() {
	g.run(2, "onced version", "feature level")
	clients, err := filepath.Abs(rig.Root + "/clients")
	if err != nil {
		g.t.Fatal(err)
	}
	g.run(2, "node -p", "1.0.0", "node -p", "cd "+shellQuote(clients+"/node")+" && node -p")
	g.run(2, "python3 -c", "1.0.0", "python3 -c", "cd "+shellQuote(clients+"/python")+" && python3 -B -c")
	g.stop(3)
	if out, err := g.shell(2, "onced upgrade check n2"); err == nil || !strings.Contains(out, "NOT SAFE") {
		g.t.Errorf("the check must fail while n3 is down, but got the error %v:\n%s", err, out)
	}
	g.serve(3, serveNode)
	g.run(2, "onced upgrade check n2", "safe: you can stop n2 now")
	g.stop(2)
	g.charge("true")
	rig.WaitReady(g.t, g.serve(2, serveNode).API)
}

func (g *guide) changeMembers() {
	rig.WaitReady(g.t, g.serve(4, serveNode).API)
	g.run(1, "onced members list", "n4")
	g.run(1, "onced members remove --reason 'no longer", "n4")
	if code := g.nodes[4].Exit(g.t); code != rig.ExitRefused {
		g.t.Errorf("the removed node has the exit code %d", code)
	}

	g.loseDisks(3)
	g.serve(3, serveNode+" --replace n3").WaitLine(g.t, "member n3 has been silent for")
	g.stop(3)
	g.run(1, "onced members remove n3", "n3") // The tests of package cluster wait for the whole minute.
	rig.WaitReady(g.t, g.serve(3, serveNode+" --replace n3").API)
	g.run(1, "onced status", "healthy")
}

// distrustTable replaces a node as if its table differed. The tests of e2e/cluster damage one.
func (g *guide) distrustTable() {
	g.run(1, "onced export", "in total", "export", "export n2.jsonl --nodes "+g.nodes[2].API)
	g.run(1, "onced compare", "on n1, n2, n3. Keys that differ: 0")
	g.run(1, "onced members remove --reason 'its table", "n2")
	g.nodes[2].Exit(g.t)
	g.run(1, "onced keys forget", "", "forget", "forget --tenant acme lost")
	g.run(1, "onced import jsonl lost.jsonl", "1 added", "lost.jsonl", "n2.jsonl")
	if dir := g.on(2, "/var/lib/onced"); os.Rename(dir, dir+".distrusted") != nil {
		g.t.Fatalf("cannot move %s aside", dir)
	}
	rig.WaitReady(g.t, g.serve(2, serveNode, "--replace", "n2").API)
	g.run(1, "onced incident clear", "no incident")
}

func (g *guide) restore() {
	g.run(1, "onced backup onced-", "")
	g.loseDisks(1, 2, 3)
	g.clusterID = hexID.FindString(g.run(1, "onced restore --data-dir /var/lib/onced --node-id n1 onced-", "Created"))
	g.rebuildFrom(1)
}

func (g *guide) recover() {
	g.command("onced recover --before") // TestBadEntry in e2e/storage runs it.
	g.loseDisks(1, 3)
	g.stop(2)
	_, created, _ := strings.Cut(g.run(2, "onced recover --data-dir", "Created", "--node-id n2", "--node-id n2 <<<"+g.clusterID), "Created")
	g.clusterID = hexID.FindString(created)
	g.rebuildFrom(2)
}

// guide runs the commands of the manual. Machine i has a loopback address instead of 10.0.0.i, and its own data
// directory and onced.yaml. The machines share all other files.
type guide struct {
	t        *testing.T
	pages    string
	commands []string // on the pages, sorted
	used     []string
	dir      string
	network  string // the prefix of the machines' addresses

	tls bool // Without it, the nodes serve plain HTTP, which the other helpers of these tests need.

	token           string // of the operator
	exports         string // runs before each command
	gatewaySettings string
	clusterID       string
	nodes           map[int]*rig.Process
	gateway         string // URL
	gatewayProcess  *rig.Process
}

const (
	serveNode    = "onced serve --config /etc/onced/onced.yaml"
	serveGateway = "onced gateway --config /etc/onced/gateway.yaml"
)

// ownCommands are those that the manual leaves to an operator who sets up a cluster by hand.
var ownCommands = []string{
	serveNode, serveGateway, "onced verify --config /etc/onced/gateway.yaml", "cp tls.crt ca.crt",
	"openssl req -x509 -newkey rsa:2048 -nodes -days 730 -subj /CN=onced -keyout tls.key -out tls.crt " +
		"-addext subjectAltName=IP:10.0.0.1,IP:10.0.0.2,IP:10.0.0.3",
}

var (
	hexID        = regexp.MustCompile(`[0-9a-f]{32}`)
	fencingToken = regexp.MustCompile(`(?m)^token +(\d+)`)
)

func newGuide(t *testing.T) *guide {
	testenv.Programs(t, "bash", "curl", "node", "openssl", "python3")
	g := &guide{
		t: t, pages: pagesWith(t, "\n<!-- guide -->\n"), dir: t.TempDir(), nodes: map[int]*rig.Process{},
		network: fmt.Sprintf("127.%d.%d.", 1+rand.N(250), rand.N(250)),
	}
	for _, block := range g.blocks("sh") {
		for line := range strings.Lines(strings.ReplaceAll(block, "\\\n", "")) {
			g.commands = append(g.commands, oneLine(line))
		}
	}
	for _, m := range regexp.MustCompile("`((?:onced|curl)\\s[^`]+)`").FindAllStringSubmatch(g.pages, -1) {
		g.commands = append(g.commands, oneLine(m[1]))
	}
	g.commands = append(g.commands, ownCommands...)
	slices.Sort(g.commands)
	return g
}

// blocks returns the code blocks in a language, without their indentation.
func (g *guide) blocks(language string) (blocks []string) {
	for _, m := range regexp.MustCompile("(?s)( *)```"+language+"(\n.*?)```").FindAllStringSubmatch(g.pages, -1) {
		blocks = append(blocks, strings.ReplaceAll(m[2], "\n"+m[1], "\n")[1:])
	}
	return blocks
}

// find returns the first text that begins with prefix.
func (g *guide) find(texts []string, prefix string) string {
	g.t.Helper()
	i := slices.IndexFunc(texts, func(text string) bool { return strings.HasPrefix(text, prefix) })
	if i < 0 {
		g.t.Fatalf("the pages do not contain %q", prefix)
	}
	g.used = append(g.used, texts[i])
	return texts[i]
}

func (g *guide) command(prefix string) string { return g.find(g.commands, prefix) }

func (g *guide) settings(prefix string) string { return g.find(g.blocks("yaml"), prefix) }

// checkCoverage reports the commands that have not run. The text can also name a command without its arguments.
func (g *guide) checkCoverage() {
	for _, c := range g.commands {
		if !slices.ContainsFunc(g.used, func(used string) bool { return strings.HasPrefix(used+" ", c+" ") }) {
			g.t.Errorf("this test does not run the command %q", c)
		}
	}
}

// on replaces the addresses and paths in text with those of a machine.
func (g *guide) on(machine int, text string) string {
	if !g.tls {
		text = strings.NewReplacer("https://10.", "http://10.", "\nhttp_tls_", "\n# http_tls_", "\nca:", "\n# ca:").Replace(text)
	}
	own := fmt.Sprint(g.dir, "/n", machine)
	return strings.NewReplacer("10.0.0.", g.network, "0.0.0.0", fmt.Sprint(g.network, machine),
		"/etc/onced/onced.yaml", own+".yaml", "/var/lib/onced", own, "/etc/onced", g.dir).Replace(text)
}

func (g *guide) write(machine int, path, content string) {
	if err := os.WriteFile(g.on(machine, path), []byte(g.on(machine, content)), 0o600); err != nil {
		g.t.Fatal(err)
	}
}

func (g *guide) shell(machine int, script string) (string, error) {
	cmd := exec.CommandContext(g.t.Context(), "bash", "-euo", "pipefail", "-c", g.on(machine, g.exports+"\n"+script))
	cmd.Dir, cmd.Env = g.dir, append(rig.PlainEnv(), "PATH="+filepath.Dir(rig.Binary)+":"+os.Getenv("PATH"), "no_proxy=*")
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// run runs the command that begins with prefix, and returns its output, which must contain want. The pairs in
// replacements fill in placeholders.
func (g *guide) run(machine int, prefix, want string, replacements ...string) string {
	g.t.Helper()
	command := strings.NewReplacer(replacements...).Replace(g.command(prefix))
	out, err := g.shell(machine, command)
	g.t.Logf("$ %s\n%.2000s", command, out)
	if err != nil || !strings.Contains(out, want) {
		g.t.Fatalf("got the error %v, want success and %q in the output", err, want)
	}
	return out
}

// start runs a command in the background.
func (g *guide) start(machine int, prefix string, args ...string) *rig.Process {
	g.t.Helper()
	args = append(strings.Fields(g.on(machine, g.command(prefix)))[1:], args...)
	return rig.StartProcess(g.t, []string{fmt.Sprint("ONCED_NODE_ID=n", machine)}, args...)
}

// serve writes the settings of a node, and starts it.
func (g *guide) serve(machine int, prefix string, args ...string) *rig.Process {
	g.t.Helper()
	settings := g.settings("data_dir:") + "redis_addr: 0.0.0.0:6380\nredis_in_flight: {value: running, lease: 1s}\n"
	if machine == 4 {
		settings = regexp.MustCompile(`peers:.*\n`).ReplaceAllString(settings, g.settings("node_id: n4"))
	}
	if g.clusterID != "" {
		settings += "cluster_id: " + g.clusterID + "\n"
	}
	g.write(machine, "/etc/onced/onced.yaml", settings)
	g.nodes[machine] = g.start(machine, prefix, args...)
	return g.nodes[machine]
}

// waitFor repeats a script until it succeeds.
func (g *guide) waitFor(script string) {
	g.t.Helper()
	for end := time.Now().Add(rig.Timeout); ; time.Sleep(50 * time.Millisecond) {
		if out, err := g.shell(1, script); err == nil {
			return
		} else if time.Now().After(end) {
			g.t.Fatalf("%s: %v\n%s", script, err, out)
		}
	}
}

// rebuildFrom starts the only member of a new cluster, and adds the other nodes to it.
func (g *guide) rebuildFrom(first int) {
	rig.WaitReady(g.t, g.serve(first, serveNode).API)
	if out, err := g.shell(1, "onced members list"); err == nil || !strings.Contains(out, "cannot tell which cluster to use") {
		g.t.Errorf("one of three addresses must not be enough, but got the error %v:\n%s", err, out)
	}
	g.waitFor("onced keys list --all-tenants --cluster-id " + g.clusterID + " | grep order-42")
	for _, machine := range []int{first%3 + 1, (first+1)%3 + 1} {
		rig.WaitReady(g.t, g.serve(machine, serveNode, "--replace", fmt.Sprint("n", machine)).API)
	}
	g.run(1, "onced status", "healthy")
	g.run(1, "onced members list", "n3")
	g.charge("true")
}

func (g *guide) stop(machine int) {
	g.nodes[machine].Signal(g.t, syscall.SIGTERM)
	g.nodes[machine].Exit(g.t)
}

func (g *guide) loseDisks(machines ...int) {
	for _, machine := range machines {
		g.stop(machine)
		if err := os.RemoveAll(g.on(machine, "/var/lib/onced")); err != nil {
			g.t.Fatal(err)
		}
	}
}

// charge always sends the same request to the gateway, and checks whether the response is a replay.
func (g *guide) charge(replayed string) {
	g.t.Helper()
	out, err := g.shell(1, "curl -fi -d 1 -H 'X-Account: acme' -H 'Idempotency-Key: order-42' "+g.gateway+"/charge")
	if err != nil || !strings.Contains(out, "Idempotency-Replayed: "+replayed) {
		g.t.Fatalf("got the error %v, want a response with Idempotency-Replayed: %s\n%s", err, replayed, out)
	}
}

func oneLine(text string) string { return strings.Join(strings.Fields(text), " ") }

func shellQuote(word string) string { return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'" }
