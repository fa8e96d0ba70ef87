//go:build e2e && slow

package manual

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/lab/testenv"
)

// TestSpringBehindHAProxy runs the HAProxy file of onced connect twice: at 10.0.0.21 in front of the gateway, and at 10.0.0.22
// directly in front of the service.
func TestSpringBehindHAProxy(t *testing.T) {
	testenv.Programs(t, "haproxy", "java", "mvn", "openssl")
	s := newSite(t, "10.0.0.1")
	s.startNodes(1)
	t.Log("building the service")
	if err := os.CopyFS(s.dir+"/spring", os.DirFS("testdata/spring")); err != nil {
		t.Fatal(err)
	}
	s.want("", "mvn --batch-mode --quiet --file spring package")
	s.background("java", "-XX:TieredStopAtLevel=1", "-jar", "spring/target/shop.jar",
		"--server.address="+s.network+"12", "--server.port=3000", "--server.forward-headers-strategy=framework")
	s.write("routes.yaml", "gateway:\n  upstream: http://"+s.network+"12:3000\n  account: single\n  routes:\n    - match: /*\n")
	s.want("Connected payments", "onced connect payments --config routes.yaml 10.0.0.11")
	s.start(gatewayMachine, "payments")
	s.want("", "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=shop.example.com -keyout site.pem -out site.crt; cat site.crt >>site.pem")

	generated := rig.ReadFile(t, s.dir+"/onced-setup/payments-haproxy.cfg")
	for machine, service := range map[string]string{"21": "11:8080 check", "22": "12:3000"} {
		s.write(machine+".cfg", strings.NewReplacer(
			"\tuser haproxy\n\tgroup haproxy\n", "\tmaxconn 200\n", "bind :443", "bind "+s.network+machine+":8443",
			"/etc/haproxy/payments.pem", "site.pem", s.network+"11:8080 check", s.network+service).Replace(generated))
		s.background("haproxy", "-db", "-f", machine+".cfg")
	}
	curl := func(machine int, args string) string {
		return fmt.Sprintf(`curl -s --cacert site.crt --interface 10.0.0.99 --connect-to ::10.0.0.%d:8443 -w ' %%{http_code} %%{redirect_url}' %s`, machine, args)
	}
	s.await("secure=", curl(21, "https://shop.example.com/where"))
	s.await("secure=", curl(22, "https://shop.example.com/where"))

	seen := "https://shop.example.com/where secure=true client=" + s.network + "99 200 "
	const post = "-d a=1 -H 'Origin: https://shop.example.com' -H \"Idempotency-Key: $RANDOM$RANDOM\" "
	for args, want := range map[string]string{
		"https://shop.example.com/where":                                            seen,
		post + "https://shop.example.com/where":                                     seen,
		post + "-X PUT https://shop.example.com/where":                              seen,
		"-H 'Forwarded: for=203.0.113.7;proto=http' https://shop.example.com/where": seen,
		post + "https://shop.example.com/redirect":                                  " https://shop.example.com/where",
		"https://shop.example.com:8453/where":                                       " secure=true",
	} {
		with, without := s.want(want, curl(21, args)), s.want(want, curl(22, args))
		if with != without {
			t.Errorf("%s: got %q with the gateway, and %q without it", args, with, without)
		}
	}
}
