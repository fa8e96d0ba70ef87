package setupcmd

import (
	"os"
	"strings"
	"testing"
)

const change = "connect payments --setup ROOT/setup "

func TestAddAndRemoveMachines(t *testing.T) {
	m := newMachine(t)
	m.edit("routes.yaml", "http:", "h2c:")
	m.must(initCluster)
	m.must(connectGateway)
	m.edit("setup/payments-haproxy.cfg", "uri /health\n", "uri /up\n")
	const own = "backend images\n\tserver img 10.0.9.1:8080 check\n"
	m.write("setup/payments-haproxy.cfg", m.read("setup/payments-haproxy.cfg")+own)
	m.edit("setup/payments-haproxy.cfg", "\tserver s1", "\t# the second rack\n\tserver s1")
	m.edit("setup/payments-haproxy.cfg", "10.0.1.2:8080 check", "10.0.1.2:8080 check disabled")
	secret := m.read("setup/payments/" + secretFile)
	m.remove("setup/payments/"+connectionFile, "routes.yaml") // A folder of 1.3.0 lacks the first.

	m.must(change + "shop-4.example fd00::5 --remove 10.0.1.1")
	m.want("setup/payments-haproxy.cfg", "uri /up\n", own,
		"\t# the second rack\n\tserver s1 10.0.1.2:8080 check disabled\n\tserver fd00--5 [fd00::5]:8080 check\n\tserver shop-4.example shop-4.example:8080 check\n\n",
		"\tserver fd00--5 [fd00::5]:8080 proto h2 track payments-live/fd00--5\n")
	m.want("setup/prometheus/onced-gateways-payments.json", "10.0.1.2:8482", "shop-4.example:8482", "[fd00::5]:8482")
	if strings.Contains(m.read("setup/payments-haproxy.cfg")+m.read("setup/prometheus/onced-gateways-payments.json"), "10.0.1.1") {
		t.Error("the removed machine remains")
	}
	m.want("setup/payments/"+secretFile, secret)
	m.refuses(change+"--remove 10.0.1.1", "has no machine")
	m.refuses(change+"--remove 10.0.1.2,shop-4.example,fd00::5", "use onced retire")
	m.refuses(change+"10.0.1.6:8080", "leave out scheme and port")
}

func TestChangeRoutes(t *testing.T) {
	m := installed(t)
	m.edit("setup/payments/gateway.yaml", "ca: ", "log_level: warn\nca: ")
	m.write("routes.yaml", routesFile+"    - match: POST /export\n      timeout: 5m\n")
	m.edit("setup/payments-haproxy.cfg", "timeout server 105s", "timeout server 2m")
	m.edit("setup/payments-haproxy.cfg", "timeout client 105s", "timeout client 400000")
	m.refuses("deploy payments --setup ROOT/setup", "routes.yaml has changed")
	m.must(change + "--config ROOT/routes.yaml")
	m.must("install ROOT/setup/payments")
	m.want("etc/onced/gateway.yaml", "log_level: warn\n", "POST /export")
	m.want("setup/payments-haproxy.cfg", "timeout client 400000", "timeout server 375s")

	m.edit("setup/payments/gateway.yaml", "timeout: 5m", "timeout: 6m")
	m.refuses(change+"--config ROOT/routes.yaml", "may have been edited there")
	m.must(change + "--config ROOT/routes.yaml --force")
	m.want("setup/payments/gateway.yaml", "timeout: 5m")

	m.edit("routes.yaml", "account: authorization", "account: header:X-Account")
	m.refuses(change+"--config ROOT/routes.yaml --auth-proxy 10.0.3.1", `lacks "del-header X-Account"`)
	m.remove("setup/payments-haproxy.cfg")
	m.must(change + "--config ROOT/routes.yaml --auth-proxy 10.0.3.1")
	m.want("setup/payments-haproxy.cfg", "del-header X-Account unless", "bind :443 ")
	m.must(change + "10.0.1.3")
}

func TestRoutesThatHAProxyCannotUse(t *testing.T) {
	m := newMachine(t)
	m.must(initCluster)
	for text, want := range map[string]string{
		routesFile + "  tls_cert: site.crt\n  tls_key: site.key\n": "remove tls_cert and tls_key",
		routesFile + "  addr: 127.0.0.1:8080\n":                    "remove addr",
		routesFile + "  addr: 0.0.0.0:9090\n":                      "remove addr",
		routesFile + "gateway_addr: 127.0.0.1:8080\n":              "remove gateway_addr",
		routesFile + "gateway_secret_file: secret\n":               "remove gateway_secret_file",
		routesFile + "  lookup_headers_file: missing\n":            "lookup_headers_file",
		strings.Replace(routesFile, ":3000", ":8080", 1):           "the gateway's own address",
	} {
		m.write("routes.yaml", text)
		m.refuses(connectGateway, want)
	}
	m.write("routes.yaml", routesFile+"  addr: 0.0.0.0:8080\n")
	m.must(connectGateway)
}

func TestFilesOfTheRoutesAreCopied(t *testing.T) {
	m := newMachine(t)
	m.must(initCluster)
	text := strings.NewReplacer("http:", "https:", "account: authorization", "account: jwt:sub\n  jwt_audience: shop").Replace(routesFile)
	m.write("routes.yaml", text+`  jwt_secret_file: private/jwt
  lookup_headers_file: private/headers
  upstream_ca: `+m.root+`/setup/ca.crt
  blobs: {s3: {endpoint: "http://127.0.0.1:1", bucket: blobs, credentials_file: private/aws}}
`)
	m.write("private/jwt", strings.Repeat("0123456789abcdef", 4))
	m.write("private/headers", "Authorization: Bearer lookup-secret\n")
	m.write("private/aws", awsProfiles)
	m.must(connectGateway)
	m.write("private/headers", "Authorization: Bearer changed\n")
	m.refuses("deploy payments --setup ROOT/setup", "private/headers has changed")
	m.remove("private") // as on another operator's machine
	m.edit("routes.yaml", "# the service", "# changed")
	m.must(connectGateway)
	m.must("install ROOT/setup/payments")
	m.want("etc/onced/gateway.yaml", "jwt_secret_file: "+m.root+"/etc/onced/gateway-jwt-secret\n", "# changed")
	m.want("etc/onced/gateway-lookup-headers", "lookup-secret")
	m.want("etc/onced/gateway-upstream-ca", "BEGIN CERTIFICATE")
	if strings.Contains(m.read("etc/onced/gateway-credentials"), "admin") {
		t.Error("the gateways get another profile's secret")
	}
}

func TestRetire(t *testing.T) {
	m := installed(t)
	m.must("connect payments-2 --share payments --setup ROOT/setup")
	first := m.token("payments")
	m.must("replace payments --setup ROOT/setup")
	second, secret := m.token("payments"), m.read("setup/payments/"+secretFile)
	m.refuses("retire n1 --setup ROOT/setup", "is not a service")
	m.refuses("retire paymnets --setup ROOT/setup", "paymnets")
	m.must("retire payments --setup ROOT/setup")
	m.wantToken(first, "")
	m.wantToken(second, "")
	m.wantToken(m.token("payments-2"), "payments")
	m.want("setup/prometheus/onced-gateways-payments.json", "[]")
	archives, _ := os.ReadDir(m.root + "/setup/retired")
	m.want("setup/retired/"+archives[0].Name()+"/payments/"+secretFile, secret)
	m.refuses("deploy payments --setup ROOT/setup", "has no service or node")

	m.editTokens("gateway payments-2", "gateway renamed")
	if out := m.must("retire payments-2 --setup ROOT/setup"); !strings.Contains(out, "STILL WORKS") {
		t.Errorf("the output does not say that a token remains:\n%s", out)
	}
}

func TestUndoRetire(t *testing.T) {
	m := installed(t)
	before := m.all()
	m.must("retire payments --setup ROOT/setup")
	m.must("install ROOT/setup/n1")
	m.must("reconnect payments --setup ROOT/setup")
	m.must("install ROOT/setup/n1")
	m.must("install ROOT/setup/payments")
	for path, content := range before {
		if m.read(path) != content && !strings.HasSuffix(path, revisionsFile) && !strings.HasSuffix(path, recordFile) {
			t.Errorf("%s has changed", path)
		}
	}
}

func TestConnectARetiredLibraryAgain(t *testing.T) {
	m := newMachine(t)
	for _, command := range []string{initCluster, "install ROOT/setup/payments", "retire payments --setup ROOT/setup", change, "install ROOT/setup/payments"} {
		m.must(command)
	}
	m.want("etc/onced/"+serviceFile, m.token("payments"))
}

// TestDeploy has stand-ins for scp and ssh. TestProduction in e2e/install has the real ones.
func TestDeploy(t *testing.T) {
	m := installed(t)
	m.must("connect billing --private --setup ROOT/setup fd00::11")
	m.must("connect jobs --share billing --setup ROOT/setup")
	m.write("setup/billing.bak/"+serviceFile, m.read("setup/billing/"+serviceFile))
	m.write("setup/billing.bak/"+connectionFile, m.read("setup/billing/"+connectionFile))
	for program, failure := range map[string]string{"scp": "$DOWN", "ssh": "$REFUSES"} {
		m.write("bin/"+program, "#!/bin/sh\nshift 6\necho \"$*\" >>"+m.root+"/"+program+".log\ncase $* in *"+failure+"*) exit 1;; esac\n")
		os.Chmod(m.root+"/bin/"+program, 0o700)
	}
	t.Setenv("PATH", m.root+"/bin:"+os.Getenv("PATH"))
	deploy := func(down, refuses, wantErr, wantHosts string) {
		t.Helper()
		t.Setenv("DOWN", down)
		t.Setenv("REFUSES", refuses)
		m.remove("ssh.log")
		out, err := m.run("deploy --setup ROOT/setup")
		var hosts []string
		for line := range strings.Lines(m.read("ssh.log")) {
			hosts = append(hosts, strings.TrimPrefix(strings.Fields(line)[0], m.network))
		}
		if got := strings.Join(hosts, " "); got != wantHosts || (err == nil) != (wantErr == "") || err != nil && !strings.Contains(err.Error(), wantErr) {
			t.Errorf("installed on %s with the error %v, want %s and %q", got, err, wantHosts, wantErr)
		}
		if !strings.Contains(out, "jobs has no machines") {
			t.Errorf("the output does not name jobs:\n%s", out)
		}
	}
	deploy("nothing", "nothing", "", "1 2 3 fd00::11 10.0.1.1 10.0.1.2")
	m.want("scp.log", "/setup/billing [fd00::11]:billing-")
	deploy(m.network+"2]", "nothing", "could not copy n2", "1 3 fd00::11 10.0.1.1 10.0.1.2")
	deploy("nothing", " n2-", "n2 was not installed", "1 2")
}
