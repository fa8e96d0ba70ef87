//go:build e2e

package manual

import (
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/testenv"
)

// site runs the folders of onced init without root, SSH, and systemd. TestProduction in e2e/install has those. Machine i has a
// loopback address instead of 10.0.0.i, and its own directory instead of /.
type site struct {
	t         *testing.T
	dir       string // the operator's
	network   string // the prefix of the machines' addresses
	processes map[int]*rig.Process
}

const gatewayMachine = 11

func newSite(t *testing.T, flags string) *site {
	testenv.Processes(t)
	testenv.Programs(t, "bash", "curl")
	s := &site{t: t, dir: t.TempDir(), network: fmt.Sprintf("127.%d.%d.", 1+rand.N(250), rand.N(250)), processes: map[int]*rig.Process{}}
	s.want("Created cluster", "onced init --root $PWD/1 --service payments --backup-dir $PWD/1/var/backups/onced "+flags)
	return s
}

// try runs a script on the operator's machine.
func (s *site) try(script string) (string, error) {
	script = "[ ! -e onced-setup ] || source onced-setup/env\n" + strings.ReplaceAll(script, "10.0.0.", s.network)
	cmd := exec.CommandContext(s.t.Context(), "bash", "-euo", "pipefail", "-c", script)
	cmd.Dir, cmd.Env = s.dir, append(rig.PlainEnv(), "PATH="+filepath.Dir(rig.Binary)+":"+os.Getenv("PATH"), "no_proxy=*")
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// want runs a script, which must succeed and print text.
func (s *site) want(text, script string) string {
	s.t.Helper()
	out, err := s.try(script)
	if err != nil || !strings.Contains(out, text) {
		s.t.Fatalf("%s: got the error %v, want success and %q in\n%s", script, err, text, out)
	}
	return out
}

// await repeats a script until it prints text.
func (s *site) await(text, script string) {
	s.t.Helper()
	for end := time.Now().Add(rig.Timeout); ; time.Sleep(50 * time.Millisecond) {
		if out, _ := s.try(script); strings.Contains(out, text) {
			return
		} else if time.Now().After(end) {
			s.t.Fatalf("%s: want %q in\n%s", script, text, out)
		}
	}
}

func (s *site) write(name, content string) {
	path := filepath.Join(s.dir, name)
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(content), 0o600)); err != nil {
		s.t.Fatal(err)
	}
}

// copyFolder copies a folder to a machine.
func (s *site) copyFolder(machine int, folder string) {
	local := strings.NewReplacer(s.dir+"/1/", fmt.Sprint(s.dir, "/", machine, "/"), "0.0.0.0", fmt.Sprint(s.network, machine))
	source := filepath.Join(s.dir, "onced-setup", folder)
	names, _ := fs.Glob(os.DirFS(source), "*")
	for _, name := range names {
		s.write(fmt.Sprint(machine, "/home/", name), local.Replace(rig.ReadFile(s.t, source+"/"+name)))
	}
}

// install installs a folder on a machine, and returns the arguments of the command that runs it.
func (s *site) install(machine int, folder string) []string {
	s.t.Helper()
	s.copyFolder(machine, folder)
	_, command, _ := strings.Cut(s.want("No systemd unit", fmt.Sprintf("onced install %d/home", machine)), "\n  onced ")
	return strings.Fields(command)
}

// start installs a folder, and starts or restarts its process.
func (s *site) start(machine int, folder string) {
	s.t.Helper()
	s.restart(machine, s.install(machine, folder)...)
}

func (s *site) restart(machine int, args ...string) {
	s.stop(machine)
	s.processes[machine] = rig.StartProcess(s.t, []string{"ONCED_SHUTDOWN_DELAY=0s"}, args...)
}

func (s *site) stop(machine int) {
	if p := s.processes[machine]; p != nil {
		p.Signal(s.t, syscall.SIGTERM)
		p.Exit(s.t)
		delete(s.processes, machine)
	}
}

func (s *site) startNodes(machines ...int) {
	s.t.Helper()
	for _, machine := range machines {
		s.start(machine, fmt.Sprint("n", machine))
	}
	s.await("all ready", "onced status --ready && onced status && echo all ready")
}

// guideBlock returns the YAML of a step in docs/production.md.
func guideBlock(t *testing.T, step string) string {
	return regexp.MustCompile("(?s)step: " + step + " -->\n *```yaml\n(.*?) *```").FindStringSubmatch(rig.ReadFile(t, rig.Root+"/docs/production.md"))[1]
}

// connect starts a gateway with the routes of writeRoutes.
func (s *site) connect() {
	s.writeRoutes()
	s.want("Connected payments", "onced connect payments --config routes.yaml 10.0.0.11")
	s.start(gatewayMachine, "payments")
}

// writeRoutes writes the routes of docs/production.md with shorter time limits, and starts their service, whose logins are names.
func (s *site) writeRoutes() {
	charges, err := harness.NewProvider("127.0.0.1:0", 0)
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(charges.Close)
	target, _ := url.Parse(charges.URL())
	mux := http.NewServeMux()
	mux.Handle("/", httputil.NewSingleHostReverseProxy(target))
	mux.HandleFunc("/scheme", func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, "scheme=", r.Header.Get("X-Forwarded-Proto"))
	})
	mux.HandleFunc("/whoami", func(w http.ResponseWriter, r *http.Request) {
		if login := r.Header.Get("Authorization"); login != "" {
			fmt.Fprintf(w, `{"id":%q}`, strings.TrimPrefix(login, "Bearer "))
		} else {
			w.WriteHeader(http.StatusUnauthorized)
		}
	})
	mux.HandleFunc("/requests/", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Onced-Outcome", "not-executed")
		w.WriteHeader(http.StatusNotFound)
	})
	service := httptest.NewServer(mux)
	s.t.Cleanup(service.Close)
	routes := strings.NewReplacer("http://127.0.0.1:3000", service.URL, "\n   ", "\n", "   gateway:", "gateway:").Replace(guideBlock(s.t, "routes"))
	s.write("routes.yaml", strings.ReplaceAll(routes, "lookup_by_account: true", "lookup_by_account: true\n      timeout: 5s\n      lookup_after: 1s"))
}

// curlGateway returns a command that sends a key to the gateway.
func curlGateway(path, key string) string {
	return "curl -si -X POST http://10.0.0.11:8080" + path + " -H 'Authorization: Bearer ann' -H 'Idempotency-Key: " + key + "'"
}

// TestSetupIsAccepted uses an encrypted cluster with each kind of caller. The jobs of docs/payments.md share its orders with the gateway.
func TestSetupIsAccepted(t *testing.T) {
	t.Parallel()
	testenv.Programs(t, "node", "python3")
	s := newSite(t, "10.0.0.1 10.0.0.2 10.0.0.3")
	s.startNodes(3, 2, 1)
	s.connect()
	s.want(`"charge"`, curlGateway("/orders/7/pay", "click-1"))
	s.want("guard_already_done", curlGateway("/orders/7/pay", "click-2"))
	s.await("all files of the nodes have the current key", "onced status")
	s.await(" ago", "onced status | grep 'newest backup'")
	s.want("0 errors", "onced doctor || [ $? = 3 ]") // This machine can cause warnings.
	s.want("onced_leader", `curl -s --cacert "$ONCED_CA" https://10.0.0.2:8480/metrics -H "Authorization: Bearer $(cat onced-setup/prometheus/onced-token)"`)
	// These flags are the default since Python 3.13.
	s.want("200", `python3 -c 'import os, ssl, urllib.request
context = ssl.create_default_context(cafile=os.environ["ONCED_CA"])
context.verify_flags |= ssl.VERIFY_X509_STRICT
print(urllib.request.urlopen("https://10.0.0.3:8480/healthz", context=context).status)'`)

	installClients(t, s.dir)
	jobs := &guide{}
	_, jobs.pages, _ = strings.Cut(rig.ReadFile(t, rig.Root+"/docs/payments.md"), "\n## Jobs\n")
	s.write("job.mjs", "const order = process.argv[2], runId = 'node-' + order, lookup = () => 'unpaid'\n"+
		"const charge = order => console.log('charged', order) ?? {}\n"+jobs.blocks("js")[0])
	s.write("job.py", "import onced, sys\norder = sys.argv[1]\nrun_id, lookup = 'python-' + order, lambda order: 'unpaid'\n"+
		"charge = lambda order, key: {'status': print('charged', order)}\n"+jobs.blocks("python")[0])
	for i, job := range []string{"node job.mjs ", "python3 job.py "} {
		job = "source 11/etc/onced/service.env; " + job
		s.want("guard_already_done", job+"7 || true")
		s.want(fmt.Sprint("charged ", 8+i), fmt.Sprint(job, 8+i))
	}

	// An older copy of the setup folder does not know the gateway's secret.
	s.want("already has routes of payments", "cp -r onced-setup old; rm old/payments/gateway*; ! onced connect payments --setup old --config routes.yaml 10.0.0.11")
	s.stop(2)
	s.stop(3)
	s.want("Idempotency-Replayed: true", curlGateway("/orders/7/pay", "click-1"))
}

// TestSetupSurvives grows a single node, renews its certificates, and loses all disks.
func TestSetupSurvives(t *testing.T) {
	t.Parallel()
	s := newSite(t, "10.0.0.1")
	s.startNodes(1)
	s.connect()
	s.want("Idempotency-Replayed: false", curlGateway("/messages", "first"))

	s.want("n3  to", "onced renew n2=10.0.0.2 n3=10.0.0.3")
	s.install(1, "n1")
	s.processes[1].Signal(t, syscall.SIGHUP)
	s.processes[1].WaitLine(t, "reloaded the API certificate")
	s.startNodes(2, 3)
	s.await("3 voters", "echo $(onced members list | grep -c yes) voters")
	s.want("with the same secrets", "onced reconnect payments")
	s.start(gatewayMachine, "payments")
	s.want("Idempotency-Replayed: true", curlGateway("/messages", "first"))

	s.want("", "onced connect billing --private; onced backup today.backup; onced renew --new-key")
	s.startNodes(1, 2, 3)
	s.await("can be removed from the key files", "onced status")
	s.want("Idempotency-Replayed: false", curlGateway("/messages", "lost"))
	for machine := 1; machine <= 3; machine++ {
		s.stop(machine)
	}
	s.want("", "rm -r [123]/var/lib/onced")
	for machine := 1; machine <= 3; machine++ {
		s.start(machine, fmt.Sprint("n", machine))
	}
	s.processes[3].WaitLine(t, "no peer belongs to cluster")
	s.want("restore", "! onced status")
	s.want("has no data", "! onced reconnect payments")

	for machine := 1; machine <= 3; machine++ { // as in step 3 of the restore
		s.stop(machine)
	}
	id := hexID.FindString(s.want("Created", "rm -r 1/var/lib/onced; onced restore --encryption-key-file onced-setup/n1/encryption-keys --data-dir 1/var/lib/onced --node-id n1 today.backup"))
	s.processes[1] = rig.StartProcess(t, []string{"ONCED_CLUSTER_ID=" + id}, "serve", "--config", s.dir+"/1/etc/onced/onced.yaml")
	s.await("  ready", "onced status --ready --nodes https://10.0.0.1:8480")
	s.want("run onced renew --restored first", "! onced reconnect payments")
	s.want("Import the missing keys", "onced renew --restored "+id)
	s.startNodes(1, 2, 3)
	s.want("503", curlGateway("/messages", "lost"))
	s.write("keys.csv", "key,account,method,path,status,response\nlost,ann,POST,/messages,201,imported\n")
	s.want("1 added", "onced import csv keys.csv --service default --for gateway --config onced-setup/payments/gateway.yaml")
	oldID := hexID.FindString(s.want("", "cat onced-setup/payments-haproxy.cfg"))
	s.want("Reconnected billing, payments", "onced reconnect")
	s.want(id, "cat onced-setup/billing/service.env")
	s.want(id, "cat onced-setup/payments-haproxy.cfg")
	s.start(gatewayMachine, "payments")
	s.want("Idempotency-Replayed: true", curlGateway("/messages", "first"))
	s.want("imported", curlGateway("/messages", "lost"))
	s.await(`{"message":3}`, curlGateway("/messages", "third"))
	const check = "curl -s -w 'status %{http_code}' http://10.0.0.11:8482/readyz -H Onced-Cluster:"
	s.want("status 200", check+oldID) // HAProxy can get the new ID later.
	s.want("status 503", check+strings.Repeat("ab", 16))

	s.want("", "sed -i '/ payments$/d' onced-setup/n2/tokens")
	s.start(2, "n2")
	s.want("a revoked token stays revoked", "! onced reconnect payments")
}

func TestTwoClustersOnThreeMachines(t *testing.T) {
	t.Parallel()
	s := newSite(t, "10.0.0.1 10.0.0.2 10.0.0.3")
	s.startNodes(1, 2, 3)
	s.want("onced-2-setup", "onced init --instance 2 --root $PWD/1 --backup-dir $PWD/1/var/backups/onced-2 10.0.0.1 10.0.0.2 10.0.0.3")
	for machine := 1; machine <= 3; machine++ {
		rig.StartProcess(t, nil, s.install(machine, fmt.Sprint("../onced-2-setup/n", machine))...)
	}
	const second = "source onced-2-setup/env; "
	s.await("healthy", second+"onced status")
	s.want("healthy", "onced status")
	s.want("unauthenticated", second+"! ONCED_TOKEN=$(cat onced-setup/operator-token) onced keys list")
}

// TestChangeToAuthority gives a cluster with a self-signed certificate an authority, as docs/rotation.md says, and renews its
// certificates. Each restart makes the gateway open new connections.
func TestChangeToAuthority(t *testing.T) {
	t.Parallel()
	g := newGuide(t)
	g.tls = true
	g.setUp()
	command := regexp.MustCompile("`(onced init --certificates-only .*?)`").FindStringSubmatch(rig.ReadFile(t, rig.Root+"/docs/rotation.md"))[1]
	g.waitFor(command + " && cat onced-setup/ca.crt >>ca.crt")
	restartNodes := func() {
		for machine := 1; machine <= 3; machine++ {
			g.stop(machine)
			own := fmt.Sprint(g.dir, "/onced-setup/n", machine)
			g.serve(machine, serveNode, "--http-tls-cert", own+"/tls.crt", "--http-tls-key", own+"/tls.key")
			g.waitFor("onced status --ready")
			g.charge("true")
		}
	}
	g.gatewayProcess.Signal(t, syscall.SIGHUP)
	g.gatewayProcess.WaitLine(t, "reloaded the certificate authorities")
	restartNodes()
	g.waitFor("cp onced-setup/ca.crt . && onced renew")
	restartNodes()
}

// TestSetupProxyAndAlerts runs the files for HAProxy and Prometheus.
func TestSetupProxyAndAlerts(t *testing.T) {
	t.Parallel()
	testenv.Programs(t, "haproxy", "prometheus")
	s := newSite(t, "10.0.0.1")
	s.startNodes(1)
	s.connect()
	s.want("", `sed -i -e '/authorize: /d' -e '/service: /d' -e 's/ account: .*/ account: header:X-Account/' -e 's/pays: {/&name: tickets, /' routes.yaml
		onced connect tickets --private --config routes.yaml --auth-proxy 10.0.0.31 10.0.0.12
		sed -e 's/http:/h2c:/' -e '/pays:/d' routes.yaml >grpc.yaml
		onced connect grpc --share payments --config grpc.yaml --auth-proxy 10.0.0.31 fd00::13
		rm onced-setup/prometheus/*grpc*
		cat onced-setup/n1/tls.{crt,key} >site.pem
		sed -i -e '/haproxy$/d' -e 's|log /dev/log.*|maxconn 200|' -e '/log/d' -e '/v6only/d' -e 's|:[0-9]* ssl crt [^ ]*|10.0.0.21:8443 ssl crt site.pem|' onced-setup/*.cfg
		haproxy -c -dW -f onced-setup/grpc-haproxy.cfg`)
	s.startNodes(1)
	s.start(12, "tickets")
	s.background("haproxy", "-db", "-dW", "-f", "onced-setup/tickets-haproxy.cfg")
	const curl = `curl -si --cacert "$ONCED_CA" --resolve onced:8443:10.0.0.21 -H 'X-Forwarded-Proto: http' https://onced:8443`
	const send = curl + "/messages -X POST -H 'X-Account: ann' -H 'Idempotency-Key: k' --interface "
	s.await("scheme=https", curl+"/scheme")
	s.want(`{"message":1}`, send+"10.0.0.31")
	s.want(" 401", send+"10.0.0.32")

	s.want("", "sed -i -e 's/15s/1s/' -e '/^alerting:/,/targets/d' onced-setup/prometheus/prometheus.yml")
	s.startPrometheus()
	const query = "curl -s http://10.0.0.22:9090/api/v1/query --data-urlencode "
	s.await(`"1"]`, query+`'query=sum(up{job="onced",namespace="onced"})'`)
	s.await(`"2"]`, query+`'query=sum(up{job="onced-gateway",namespace="onced"})'`)
	s.want("OncedNoLeader", "curl -s http://10.0.0.22:9090/api/v1/rules")
}

// startPrometheus runs Prometheus with the generated settings. It gets its own data directory, because all tests would share Debian's default.
func (s *site) startPrometheus() {
	s.background("prometheus", "--config.file", "onced-setup/prometheus/prometheus.yml", "--web.listen-address", s.network+"22:9090",
		"--storage.tsdb.path", "metrics", "--rules.alert.resend-delay", "1s", "--log.level", "warn")
}

// background runs a program until the test ends.
func (s *site) background(program string, args ...string) {
	cmd := exec.CommandContext(s.t.Context(), program, args...)
	cmd.Dir, cmd.Stderr = s.dir, s.t.Output()
	if err := cmd.Start(); err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { cmd.Wait() })
}

// TestUpgradeStopsAtFirstFailure runs the loops of docs/production.md with stand-ins for the machines.
func TestUpgradeStopsAtFirstFailure(t *testing.T) {
	t.Parallel()
	s := newSite(t, "10.0.0.1")
	s.install(1, "n1")
	for machine, audience := range map[string]string{"10.0.1.1": "jwt_audience: shop", "10.0.1.2": "", "10.0.1.3": "jwt_audience: shop"} {
		s.write(machine+"/etc/onced/gateway.yaml",
			"gateway:\n  upstream: http://h\n  account: jwt:sub\n  jwt_keys: https://id.example/keys\n  routes: [{match: /pay}]\n  "+audience)
	}
	step := func(name string) string {
		const machines = `ln -sfn 1 10.0.0.1; sudo() { "$@"; }; ssh() { echo "on $2"; (eval "${3//\/etc/$2/etc}"); }; systemctl() { false; }` + "\n"
		pattern := regexp.MustCompile("(?s)step: " + name + " -->\n *```sh\n(.*?)```")
		out, _ := s.try(machines + pattern.FindStringSubmatch(rig.ReadFile(t, rig.Root+"/docs/production.md"))[1])
		return out
	}

	got := step("upgrade settings")
	if !strings.Contains(got, "requires jwt_audience") || strings.Contains(got, "on 10.0.1.3") || strings.Contains(got, "All valid") {
		t.Errorf("with an outdated file, the check prints:\n%s", got)
	}
	s.want("", `echo 'jwt_audience: ""' >>10.0.1.2/etc/onced/gateway.yaml`)
	rig.WantText(t, step("upgrade settings"), "All valid")
	if got := step("upgrade gateways"); got != "on 10.0.1.1\n" {
		t.Errorf("after a failed restart, the loop prints:\n%s", got)
	}
}
