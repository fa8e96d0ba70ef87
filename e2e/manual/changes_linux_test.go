//go:build e2e

package manual

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/lab/testenv"
)

// refusesInstall checks that a machine refuses a folder, and keeps its files. It returns the message.
func (s *site) refusesInstall(machine int, folder, text string) string {
	s.t.Helper()
	s.copyFolder(machine, folder)
	const script = "sum() { cat %d/etc/onced/{.installed,*} | cksum; }; before=$(sum); onced install %[1]d/home || [ $? = 2 -a \"$before\" = \"$(sum)\" ] && echo done"
	out := s.want(text, fmt.Sprintf(script, machine))
	if strings.Contains(out, "Installed") {
		s.t.Fatalf("the folder was installed:\n%s", out)
	}
	return out
}

func TestInstallAsksTheCluster(t *testing.T) {
	t.Parallel()
	s := newSite(t, "10.0.0.1")
	s.startNodes(1)
	s.connect()
	s.want(`"charge"`, curlGateway("/orders/7/pay", "click-1"))
	s.want(`{"message":1}`, curlGateway("/messages", "first"))
	const folder = "onced-setup/payments/gateway.yaml"
	edit := func(expression string) { s.want("", "sed '"+expression+"' good.yaml >"+folder) }
	s.want("", "cp "+folder+" good.yaml")

	edit("s|/messages|/mesages|")
	s.refusesInstall(gatewayMachine, "payments", `removes the route "POST /messages", which has live keys`)
	edit("s|/orders/{order:int}/pay|/orders/{order}/pay|")
	out := s.refusesInstall(gatewayMachine, "payments", "paid orders could be paid again")
	s.restart(gatewayMachine, "gateway", "--config", s.dir+"/11/etc/onced/gateway.yaml")
	s.await("guard_already_done", curlGateway("/orders/7/pay", "click-2"))

	edit("")
	s.want("onced routes accept", "sed -i 's/{order:int}/{order}/' routes.yaml; ! onced connect payments --config routes.yaml")
	s.want("Accepted 1 change", regexp.MustCompile(`onced routes accept .*`).FindString(out)+" --yes")
	s.await(" 503 ", curlGateway("/orders/8/pay", "click-3")) // The old settings do not return.
	s.want("Next, run: onced deploy payments", "onced connect payments --config routes.yaml")
	s.install(gatewayMachine, "payments")
	s.processes[gatewayMachine].Signal(t, syscall.SIGHUP)
	s.await(`"charge"`, curlGateway("/orders/8/pay", "click-3"))

	s.want("", "printf '    - match: POST /refunds\\n' >>routes.yaml; onced connect payments --config routes.yaml")
	s.install(gatewayMachine, "payments")
	s.want("", "! onced routes | grep refunds") // Only a gateway activates a route.

	s.want("", "onced token replace payments")
	s.refusesInstall(gatewayMachine, "payments", "install the nodes' folders first")
	s.stop(1)
	s.start(gatewayMachine, "payments")
	s.startNodes(1)
	s.await("Idempotency-Replayed: true", curlGateway("/messages", "first"))
}

func TestPrivateServiceChangesAndRetires(t *testing.T) {
	t.Parallel()
	s := newSite(t, "10.0.0.1")
	s.startNodes(1)
	s.connect()
	s.want("", "sed '/service: /d' routes.yaml >tickets.yaml; onced connect tickets --private --config tickets.yaml 10.0.0.12")
	s.startNodes(1)
	s.start(12, "tickets")
	send := strings.Replace(curlGateway("/messages", "k"), ".11:", ".12:", 1)
	s.await(`{"message":1}`, send)
	s.want("", `sed -i 's/wait: 30s/scope: route/' tickets.yaml`)
	out := s.want("hide its live keys", "! onced connect tickets --config tickets.yaml")
	s.want("Accepted 1 change", regexp.MustCompile(`onced routes accept .*`).FindString(out)+" --yes")
	s.want("Connected", "onced connect tickets --config tickets.yaml")
	s.start(12, "tickets")

	s.want("onced deploy nodes", "token=$(cat onced-setup/tickets/gateway-token); onced retire tickets; echo $token >token")
	s.stop(12)
	s.startNodes(1)
	s.want("unauthenticated", "! ONCED_TOKEN=$(cat token) onced keys list")
	s.want("tickets/ann", "onced keys list --service tickets --all-tenants")
	s.want("already has routes", "! onced connect tickets --private --config tickets.yaml 10.0.0.12")
	s.await(`{"message":2}`, curlGateway("/messages", "k"))
}

// TestRoutesInGit checks routes without their secrets, and then runs them with the copies in the setup folder.
func TestRoutesInGit(t *testing.T) {
	t.Parallel()
	provider := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			fmt.Fprint(w, "charged")
		} else if r.Header.Get("X-Key") == "lookup#secret" {
			fmt.Fprint(w, `{"status": "unpaid"}`)
		}
	}))
	defer provider.Close()
	s := newSite(t, "10.0.0.1")
	s.write("guide.yaml", guideBlock(t, "routes"))
	s.want("0 warnings", "onced verify --config guide.yaml")
	s.write("git/routes.yaml", fmt.Sprintf(`gateway:
  service: payments
  upstream: %s
  account: jwt:sub
  jwt_audience: shop
  jwt_secret_file: jwt
  lookup_headers_file: headers
  routes:
    - match: POST /orders/{order}/pay
      pays: {order: "path:order", lookup: "GET %[1]s/{order}", proof: true}
`, provider.URL))
	s.want("not checked, because a file is missing", "onced verify --config git/routes.yaml")
	s.want("routes.yaml:9", "sed 's/POST/PSOT/' git/routes.yaml >routes.yaml; ! onced verify --config routes.yaml")

	secret := strings.Repeat("0123456789abcdef", 2)
	s.write("git/jwt", secret)
	s.write("git/headers", "# the provider\r\nX-Key: lookup#secret\r\n")
	s.want("", `onced connect payments --config git/routes.yaml 10.0.0.11; rm git/jwt git/headers
		sed -i 's/$/\r/' $(find onced-setup -type f)`)
	s.startNodes(1)
	s.start(gatewayMachine, "payments")
	encode := base64.RawURLEncoding.EncodeToString
	token := encode([]byte(`{"alg":"HS256"}`)) + "." + encode(fmt.Appendf(nil, `{"sub":"ann","aud":"shop","exp":%d}`, time.Now().Unix()+3600))
	mac := hmac.New(sha256.New, []byte(secret))
	mac.Write([]byte(token))
	s.await("charged", strings.Replace(curlGateway("/orders/7/pay", "k"), "ann", token+"."+encode(mac.Sum(nil)), 1))
}

// TestProxyWithIPv6AndALostName runs HAProxy with a gateway at ::1, and with a machine whose name cannot resolve.
func TestProxyWithIPv6AndALostName(t *testing.T) {
	t.Parallel()
	testenv.Programs(t, "haproxy")
	free := func() string {
		listener, err := net.Listen("tcp", "[::1]:0")
		if err != nil {
			t.Skip("needs IPv6 on loopback:", err)
		}
		defer listener.Close()
		return fmt.Sprint(listener.Addr().(*net.TCPAddr).Port)
	}
	public, gateway, health := free(), free(), free()
	s := newSite(t, "10.0.0.1")
	s.startNodes(1)
	s.writeRoutes()
	lost := strings.Repeat("x", 64) + ".invalid" // The name is too long for a query, so none leaves this machine.
	s.want("", "onced connect payments --config routes.yaml ::1; onced connect payments "+lost)
	s.want("", `cat onced-setup/n1/tls.{crt,key} >site.pem
		sed -i -e '/haproxy$/d' -e 's|log /dev/log.*|maxconn 200|' -e '/log/d' -e 's|/etc/haproxy/payments|site|' \
			-e 's/bind :443/bind 10.0.0.21:8443/; s/:::443/::1:`+public+`/; s/8080/`+gateway+`/; s/8482/`+health+`/' onced-setup/*.cfg`)
	args := append(s.install(gatewayMachine, "payments"), "--gateway-addr", "[::1]:"+gateway, "--http-addr", "[::1]:"+health)
	rig.StartProcess(t, []string{"ONCED_SHUTDOWN_DELAY=0s"}, args...)
	s.background("haproxy", "-db", "-f", "onced-setup/payments-haproxy.cfg")
	s.await("scheme=https", `curl -s --cacert "$ONCED_CA" 'https://[::1]:`+public+`/scheme'`)
	s.want("scheme=https", `curl -s --cacert "$ONCED_CA" --resolve onced:8443:10.0.0.21 https://onced:8443/scheme`)
}

// TestAlertArrives stops a node, with the guide's receiver and the generated files. Only their times and addresses differ.
func TestAlertArrives(t *testing.T) {
	t.Parallel()
	testenv.Programs(t, "prometheus", "prometheus-alertmanager")
	s := newSite(t, "10.0.0.1")
	slack := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if body, _ := io.ReadAll(r.Body); strings.Contains(string(body), "OncedNodeDown") {
			s.write("message", string(body))
		}
		fmt.Fprint(w, "ok")
	}))
	t.Cleanup(slack.Close)
	s.write("onced-setup/prometheus/alertmanager.yml", strings.Replace(guideBlock(t, "receiver"), "WEBHOOK_URL", slack.URL, 1))
	s.want("", `cd onced-setup/prometheus
		sed -i 's/15s/1s/; s/localhost/10.0.0.22/' prometheus.yml
		sed -i 's/for: 1m/for: 1s/' onced-alerts.yaml
		sed -i 's/route: {/&group_wait: 0s, /' alertmanager.yml`)
	s.background("prometheus-alertmanager", "--config.file", "onced-setup/prometheus/alertmanager.yml", "--storage.path", "alerts",
		"--web.listen-address", s.network+"22:9093", "--cluster.listen-address=", "--log.level", "warn")
	s.await("OK", "curl -s http://10.0.0.22:9093/-/ready")
	s.startPrometheus()
	s.await(s.network+"1:8480 does not respond", "cat message")
}
