package setupcmd

import (
	"crypto/x509"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/alecthomas/kong"

	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/internal/certificate"
	"github.com/onced/onced/internal/wire"
)

const routesFile = `gateway:
  upstream: http://127.0.0.1:3000 # the service
  account: authorization
  routes:
    - match: POST /orders/{order}/pay
      pays: {order: "path:order", lookup: "GET /orders/{order}/payment"}
`

// machine is the first node's machine, which is also the operator's and the service's. No node runs on it.
type machine struct {
	t       *testing.T
	root    string
	network string // the prefix of loopback addresses that no other test uses
}

func newMachine(t *testing.T) machine {
	m := machine{t, t.TempDir(), fmt.Sprintf("127.%d.%d.", 1+rand.N(250), rand.N(250))}
	m.root = filepath.Join(filepath.Dir(filepath.Dir(m.root)), "onced-"+m.network) // The name of a test can have any characters.
	t.Cleanup(func() { os.RemoveAll(m.root) })
	m.write("routes.yaml", routesFile)
	return m
}

const (
	initNodes      = "init --root ROOT --setup ROOT/setup --service payments NET1 NET2 NET3"
	backups        = " --backup-dir ROOT/var/backups/onced"
	initCluster    = initNodes + backups
	connectGateway = "connect payments --setup ROOT/setup --config ROOT/routes.yaml 10.0.1.1 10.0.1.2"
)

// installed returns a machine with a node and a gateway.
func installed(t *testing.T) machine {
	m := newMachine(t)
	for _, command := range []string{initCluster, connectGateway, "install ROOT/setup/n1", "install ROOT/setup/payments"} {
		m.must(command)
	}
	return m
}

func (m machine) run(command string) (string, error) {
	var commands struct {
		Init      Init         `cmd:""`
		Install   Install      `cmd:""`
		Connect   Connect      `cmd:""`
		Reconnect Reconnect    `cmd:""`
		Renew     Renew        `cmd:""`
		Retire    Retire       `cmd:""`
		Deploy    Deploy       `cmd:""`
		Replace   ReplaceToken `cmd:""`
	}
	args := strings.Fields(strings.NewReplacer("ROOT", m.root, "NET", m.network).Replace(command))
	parsed, err := kong.Must(&commands).Parse(args)
	if err != nil {
		return "", cli.Refuse(err)
	}
	var out strings.Builder
	err = parsed.Run(&cli.App{Ctx: m.t.Context(), Stdout: &out, Stderr: &out})
	return out.String(), err
}

func (m machine) must(command string) string {
	m.t.Helper()
	out, err := m.run(command)
	if err != nil {
		m.t.Fatalf("%s: %v", command, err)
	}
	return out
}

// refuses expects a refusal that changes no file.
func (m machine) refuses(command, want string) {
	m.t.Helper()
	before := m.all()
	if _, err := m.run(command); !cli.Refused(err) || !strings.Contains(err.Error(), want) {
		m.t.Errorf("%s: got the error %v, want a refusal with %q", command, err, want)
	}
	if !maps.Equal(before, m.all()) {
		m.t.Errorf("%s: the refused command has changed files", command)
	}
}

// all returns the contents of all files by their relative paths.
func (m machine) all() map[string]string {
	all := map[string]string{}
	fs.WalkDir(os.DirFS(m.root), ".", func(path string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() && !strings.Contains(path, "ballast") {
			all[path] = m.read(path)
		}
		return nil
	})
	return all
}

func (m machine) read(path string) string {
	m.t.Helper()
	content, err := os.ReadFile(filepath.Join(m.root, path))
	if err != nil {
		m.t.Fatal(err)
	}
	return string(content)
}

func (m machine) write(path, content string) {
	m.t.Helper()
	if err := (files{path: []byte(content)}).write(m.root); err != nil {
		m.t.Fatal(err)
	}
}

func (m machine) edit(path, old, next string) {
	m.t.Helper()
	if !strings.Contains(m.read(path), old) {
		m.t.Fatalf("%s lacks %q", path, old)
	}
	m.write(path, strings.ReplaceAll(m.read(path), old, next))
}

func (m machine) remove(paths ...string) {
	for _, path := range paths {
		if err := os.RemoveAll(filepath.Join(m.root, path)); err != nil {
			m.t.Fatal(err)
		}
	}
}

func (m machine) want(path string, texts ...string) {
	m.t.Helper()
	for _, text := range texts {
		if content := m.read(path); !strings.Contains(content, strings.ReplaceAll(text, "NET", m.network)) {
			m.t.Errorf("%s lacks %q:\n%s", path, text, content)
		}
	}
}

func (m machine) clusterID() string {
	return settingOf([]byte(m.read("setup/n1/onced.yaml")), "cluster_id")
}

// otherCluster writes the setup folder "other" for the same machines, as if init had run while they were empty.
func (m machine) otherCluster() {
	other := newMachine(m.t)
	other.must(initCluster)
	other.must(connectGateway)
	for path, content := range other.all() {
		if name, ok := strings.CutPrefix(path, "setup/"); ok {
			m.write("other/"+name, strings.NewReplacer(other.root, m.root, other.network, m.network).Replace(content))
		}
	}
}

func TestSecretsGoOnlyWhereNeeded(t *testing.T) {
	m := newMachine(t)
	m.write("aws", awsProfiles)
	store := newStore(t)
	m.must(initNodes + " --backup-bucket " + store + "/backups/onced --backup-credentials ROOT/aws")
	m.must(connectGateway)
	m.want("setup/n2/onced.yaml", `endpoint: "`+store+`"`, `bucket: "backups"`, `prefix: "onced/"`, "encryption_key_file: ")
	if got := m.read("setup/n3/s3-credentials"); got != "[default]\naws_access_key_id = bucket-id\naws_secret_access_key = bucket-secret\n" {
		t.Errorf("the nodes get the credentials\n%s", got)
	}
	for file, want := range map[string]string{
		"ca.key": "ca.key", "operator-token": "operator-token", "n1/tls.key": "n1/tls.key",
		"n1/secret":               "n1/secret n2/secret n3/secret",
		"n1/encryption-keys":      "n1/encryption-keys n2/encryption-keys n3/encryption-keys",
		"n1/s3-credentials":       "n1/s3-credentials n2/s3-credentials n3/s3-credentials",
		"payments/gateway-secret": "payments/gateway-secret",
		"payments/gateway-token":  "payments/gateway-token payments/service.env",
		"prometheus/onced-token":  "prometheus/onced-token",
	} {
		secret := strings.TrimSpace(m.read("setup/" + file))
		var found []string
		for path, content := range m.all() {
			if path != "aws" && strings.Contains(content, secret) {
				found = append(found, strings.TrimPrefix(path, "setup/"))
			}
		}
		slices.Sort(found)
		if got := strings.Join(found, " "); got != want {
			t.Errorf("found the secret of %s in %s, want it in %s", file, got, want)
		}
		if info, err := os.Stat(m.root + "/setup/" + file); err != nil || info.Mode() != 0o600 {
			t.Errorf("%s is not private: %v, %v", file, info, err)
		}
	}
}

func TestInitRefusesBadInput(t *testing.T) {
	m := newMachine(t)
	for args, want := range map[string]string{
		"NET1 NET2":                     "name one, three, or five",
		"NET1,NET2,NET3":                "separate machines by spaces",
		"NET1 NET2 NET2":                "each node needs its own machine",
		"NET1:8481":                     "leave out scheme and port",
		"10.0.0":                        "is not the IP address",
		"0.0.0.0":                       "is not the IP address",
		"192.0.2.1 NET2 NET3":           "is not an address of this machine",
		"NET1 --instance 10":            "out of range",
		"NET1 --service ../x" + backups: "is not the name of a service",
		"NET1 --service n2" + backups:   "uses names like n2 itself",
		"NET1 --backup-bucket https:/":  "must be used together",
		"NET1 --backup-bucket s3://b --backup-credentials ROOT/routes.yaml": "expected https://ENDPOINT/BUCKET",
		"NET1 --certificates-only" + backups:                                "writes no settings",
	} {
		m.refuses("init --root ROOT --setup ROOT/setup "+args, want)
	}
}

// TestInitRunsOnce removes one trace of a cluster after the other.
func TestInitRunsOnce(t *testing.T) {
	m := installed(t)
	m.write("var/backups/onced/onced-1.backup", "keys")
	for _, trace := range []string{"etc/onced", "var/backups/onced", "var/lib/onced"} {
		m.refuses(initCluster, m.root+"/"+trace)
		m.remove(trace)
	}
	node, err := net.Listen("tcp", m.network+"3:8481")
	if err != nil {
		t.Fatal(err)
	}
	m.refuses(initCluster, "already listens at "+node.Addr().String())
	node.Close()
	m.refuses(initCluster, "can hold the secrets of a cluster")
}

func TestSecondCluster(t *testing.T) {
	m := installed(t)
	first := m.all()
	m.must("init --instance 2 --root ROOT --setup ROOT/second --backup-dir ROOT/var/backups/onced-2 --service payments NET1 NET2 NET3")
	m.must(strings.Replace(connectGateway, "ROOT/setup", "ROOT/second", 1))
	m.write("second/n1/s3-credentials", "left over from a copy of the first cluster's folder")
	m.must("install ROOT/second/n1")
	if exists(m.root + "/etc/onced-2/s3-credentials") {
		t.Error("installed a file that the settings do not mention")
	}
	m.must("install ROOT/second/payments")
	m.want("etc/onced-2/onced.yaml", "/var/lib/onced-2\n", "/var/backups/onced-2\n", "0.0.0.0:8490", "n3=NET3:8491")
	m.want("etc/onced-2/gateway.yaml", "https://NET1:8490", "0.0.0.0:8090", "0.0.0.0:8492")
	m.want("second/payments-haproxy.cfg", "10.0.1.2:8090", "port 8492", "bind :8453 ")
	m.want("second/prometheus/onced-2-nodes.json", `"job": "onced"`, `"namespace": "onced-2"`)
	for path, content := range first {
		if m.read(path) != content {
			t.Errorf("the second cluster has changed %s", path)
		}
	}
}

func TestConnect(t *testing.T) {
	m := installed(t)
	m.want("setup/payments/gateway.yaml", "  service: payments\n", "# the service\n")
	const tickets = "connect tickets --private --setup ROOT/setup --config ROOT/routes.yaml 10.0.1.11"
	m.must("connect jobs --share payments --setup ROOT/setup")
	before := m.all()
	m.must(connectGateway)
	m.must("connect jobs --setup ROOT/setup")
	if !maps.Equal(before, m.all()) {
		t.Error("repeating the commands has changed files")
	}
	m.refuses("connect tickets --private --setup ROOT/setup --config ROOT/routes.yaml", "needs the address of at least one machine")
	m.refuses("connect tickets --setup ROOT", "is not a folder that onced init has written")
	m.refuses(tickets+" --auth-proxy 10.0.3.1", "only with account: header:NAME")
	m.edit("routes.yaml", "authorization", "header:X-Account")
	m.refuses(tickets, "any caller could choose an account")
	m.refuses(tickets+" --auth-proxy }", "is not an IP address or a network")

	m.must(tickets + " --auth-proxy 10.0.3.1,10.0.4.0/24")
	m.want("setup/tickets-haproxy.cfg", "del-header X-Account unless { src 10.0.3.1 10.0.4.0/24 }", "bind :8444 ")
	m.want("setup/payments-haproxy.cfg", "bind :443 ")
	m.want("setup/n3/tokens", " payments gateway payments\n", " tickets/default gateway tickets private\n")
	if m.read("setup/tickets/gateway-secret") == m.read("setup/payments/gateway-secret") {
		t.Error("two services have the same secret")
	}
	m.edit("setup/n1/tokens", valueOf([]byte(m.read("setup/n1/tokens")), "sha256"), strings.Repeat("0", 64))
	const changes = `added: ["operator" "jobs" "tickets"], revoked: ["operator"]`
	if out := m.must("install ROOT/setup/n1"); !strings.Contains(out, changes) {
		t.Errorf("the output lacks %s:\n%s", changes, out)
	}
	m.write("setup/jobs/"+nodeFile, m.read("setup/n1/"+nodeFile))
	m.refuses("install ROOT/setup/jobs", "would spread their secrets")
	m.refuses("install ROOT/setup/tickets", "has the files of the service payments")

	m.remove("setup/payments/gateway-secret")
	m.refuses("reconnect payments --setup ROOT/setup", "it lacks gateway-secret")
	m.remove("setup/payments")
	m.refuses(connectGateway, "payments already has a token")
	m.refuses("reconnect payments --setup ROOT/setup", "lacks the service's files")
}

func TestServicesShareAMachine(t *testing.T) {
	m := installed(t)
	m.edit("routes.yaml", "pays: {", "pays: {name: tickets, ")
	const tickets = "connect tickets --private --setup ROOT/setup --config ROOT/routes.yaml "
	m.refuses(tickets+"10.0.1.3 10.0.1.2", "payments already has a gateway at 10.0.1.2:8482")

	// Only the machine knows about a library, or another of its addresses.
	m.must(tickets + "10.0.1.3")
	m.must("connect jobs --share payments --setup ROOT/setup")
	m.refuses("install ROOT/setup/tickets", "connect tickets with --instance 2;")

	// The cluster does not respond, so the service could be live, with routes that routes.yaml lacks.
	m.refuses("connect tickets --setup ROOT/setup --instance 2", "If it has never run, see docs/cluster.md#start-over")
	m.write("seats.yaml", strings.Replace(routesFile, "pays: {", "pays: {name: seats, ", 1))
	m.must("connect seats --private --setup ROOT/setup --config ROOT/seats.yaml 10.0.1.4")
	m.want("setup/seats-haproxy.cfg", "bind :8445 ")
	m.must("retire tickets --setup ROOT/setup")
	m.must(tickets + "10.0.1.3 --instance 2")
	m.want("setup/tickets-haproxy.cfg", "bind :8446 ", "10.0.1.3:8090")
	m.must("install ROOT/setup/tickets")

	m.refuses("install ROOT/setup/jobs", "connect jobs with --instance 3;")
	token := valueOf([]byte(m.read("setup/jobs/service.env")), "ONCED_TOKEN")
	m.must("connect jobs --setup ROOT/setup --instance 3")
	m.must("install ROOT/setup/jobs")
	m.want("etc/onced-3/service.env", "/etc/onced-3/ca.crt", "/etc/onced-3/service.env", token)

	// An older copy of the setup folder does not know that the service has a gateway.
	m.remove("setup/payments/gateway.yaml")
	m.remove("setup/payments/gateway-secret")
	m.edit("routes.yaml", "name: tickets, ", "")
	m.must(connectGateway + " --instance 5")
	m.refuses("install ROOT/setup/payments", "lacks the secret in "+m.root+"/etc/onced/gateway-secret")

	m.otherCluster()
	m.must("connect billing --private --setup ROOT/other --instance 2")
	m.refuses("install ROOT/other/billing", "has the files of the service tickets")
}

func TestFoldersOfAnotherCluster(t *testing.T) {
	m := installed(t)
	m.otherCluster()
	m.refuses("install ROOT/other/n1", "is no restore of it")
	m.refuses("install ROOT/other/payments", "is no restore of it")
	m.refuses("install ROOT/setup/n2", "belongs to n1")
	m.refuses("install ROOT/setup", "is not the folder of a node or a service")
	m.refuses("renew --setup ROOT/other --restored "+m.clusterID(), "is not a restore of the cluster")
	m.write("other/payments/"+serviceFile, m.read("setup/payments/"+serviceFile))
	m.refuses("install ROOT/other/payments", "name different clusters")
	for _, name := range []string{gatewayFile, secretFile} {
		m.write("other/payments/"+name, m.read("setup/payments/"+name))
	}
	m.refuses("reconnect payments --setup ROOT/other", "is no restore of it")
	m.refuses("reconnect payments --setup ROOT/setup", "no node of cluster")

	m.write("setup/payments/gateway-secret", strings.Repeat("0123", 16))
	m.refuses("install ROOT/setup/payments", "retries would not match their keys")
	m.remove("etc/onced")
	m.refuses("install ROOT/other/n1", "belongs to n1 in cluster "+m.clusterID())
	m.must("renew --setup ROOT/setup n1=192.0.2.1")
	m.refuses("install ROOT/setup/n1", "is not an address of this machine")
}

func TestInstallKeepsEdits(t *testing.T) {
	m := installed(t)
	for file, mode := range map[string]fs.FileMode{"ca.crt": 0o644, "secret": 0o640, "service.env": 0o640} {
		if info, err := os.Stat(m.root + "/etc/onced/" + file); err != nil || info.Mode() != mode {
			t.Errorf("%s: got %v and the error %v, want the mode %v", file, info, err, mode)
		}
	}
	old := m.clusterID()
	restored := wire.SuccessorID(old, strings.Repeat("a", 32))
	m.edit("etc/onced/onced.yaml", "node_id: n1\n", "node_id: n1\nredis_addr: 0.0.0.0:6380\n")
	m.write("etc/onced/tokens", "# All are revoked.\n")
	m.must("renew --setup ROOT/setup n3=NET4 --restored " + restored)
	m.refuses("install ROOT/setup/n1", "old data must be moved aside")
	m.remove("var/lib/onced")
	if out := m.must("install ROOT/setup/n1"); !strings.Contains(out, "Kept this machine's edits of onced.yaml, tokens.") {
		t.Errorf("the output does not name the edits:\n%s", out)
	}
	m.want("etc/onced/onced.yaml", "redis_addr", "cluster_id: "+restored, "n3=NET4:8481")
	m.want("etc/onced/tokens", "All are revoked")
	m.want("etc/onced/tls.key", m.read("setup/n1/tls.key"))

	m.must("connect jobs --share payments --setup ROOT/setup")
	m.refuses("install ROOT/setup/n1", "tokens was edited or written on this machine")
	m.write("etc/onced/tokens", m.read("setup/n1/tokens"))
	m.must("install ROOT/setup/n1")
	m.edit("setup/n1/onced.yaml", restored, old)
	m.refuses("install ROOT/setup/n1", "is no restore of it")

	m.edit("setup/payments/gateway.yaml", "/pay\n", "/charge\r\n")
	m.must("install ROOT/setup/payments")
	m.want("etc/onced/gateway.yaml", "/charge\n")
}

func TestInstallRefusesMistakes(t *testing.T) {
	m := installed(t)
	m.edit("setup/n1/onced.yaml", "backup_dir", "bakup_dir")
	m.refuses("install ROOT/setup/n1", "bakup_dir")
	m.write("setup/n1/tokens", "")
	m.refuses("install ROOT/setup/n1", "tokens is empty")
	m.edit("setup/payments/gateway.yaml", "account: authorization", "account: jwt:sub\n  jwt_audience: shop\n  jwt_secret_file: "+m.root+"/etc/onced/jwt")
	m.refuses("install ROOT/setup/payments", "jwt_secret_file")
	m.write("setup/payments/jwt", strings.Repeat("0123456789abcdef", 4))
	m.refuses("install ROOT/setup/payments", "add --force if the route has never run")
	m.must("install ROOT/setup/payments --force")
	m.want("etc/onced/jwt", "0123")
}

func TestRenew(t *testing.T) {
	for _, init := range []string{"--root ROOT" + backups, "--certificates-only"} {
		m := newMachine(t)
		m.must("init --setup ROOT/setup NET1 " + init)
		before := m.all()
		m.refuses("renew --setup ROOT/setup n2", "is not a node's name and address")
		m.refuses("renew --setup ROOT/setup ../x=NET2", "is not a node's name and address")
		m.refuses("renew --setup ROOT/setup n2=NET1", "its own machine")
		m.refuses("renew --setup ROOT/setup --days 99999", "the authority expires earlier")
		m.must("renew --setup ROOT/setup n2=fd00::2 n3=n3.example.com")
		for path, content := range before {
			renewed := slices.Contains([]string{"tls.crt", "tls.key", revisionsFile, nodeFile, "env", "onced-nodes.json"}, filepath.Base(path))
			if changed := m.read(path) != content; changed != renewed {
				t.Errorf("%s: changed is %t, want %t", path, changed, renewed)
			}
		}
		roots, err := certificate.Roots(m.root + "/setup/ca.crt")
		if err != nil {
			t.Fatal(err)
		}
		for node, names := range map[string][]string{"n1": {m.network + "1"}, "n2": {"fd00::2"}, "n3": {"n3.example.com"}} {
			pair, err := certificate.ReadPair(m.root+"/setup/"+node+"/tls.crt", m.root+"/setup/"+node+"/tls.key")
			if err != nil {
				t.Fatal(err)
			}
			for _, name := range append(names, "onced", "onced.internal", "127.0.0.1", "localhost") {
				options := x509.VerifyOptions{Roots: roots, DNSName: name, CurrentTime: time.Now().AddDate(9, 0, 0)}
				if _, err := pair.Leaf.Verify(options); err != nil {
					t.Errorf("%s: %v", node, err)
				}
			}
		}
		if init == "--certificates-only" {
			m.refuses("connect payments --setup ROOT/setup", "has only certificates")
			continue
		}
		m.want("setup/n2/onced.yaml", "node_id: n2\n", "replace: n2\n", "n1=NET1:8481,n2=[fd00::2]:8481,n3=n3.example.com:8481\n")
		m.want("setup/n2/secret", m.read("setup/n1/secret"))
	}
}
