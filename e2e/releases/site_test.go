//go:build e2e && linux

package releases

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/internal/harness"
)

// site is an installation of onced in one directory: nodes, gateways, and a service with the middleware. The recorder
// runs it with the programs of a release, and the test runs the same directory with the current ones.
type site struct {
	*testing.T
	programs
	dir     string
	peers   []string // the cluster addresses of n1 and up; nil for a single node
	service *service

	nodes     []*node
	redis     string                      // the address of the Redis port of n1
	addrs     map[string]string           // by request.To
	frontends map[string]*harness.Process // the gateways and the middleware, by request.To
}

type node struct {
	*harness.Process
	api string
}

func newSite(t *testing.T, p programs, dir string, peers []string) *site {
	if peers != nil {
		claim(t, peers[0])
	}
	return &site{T: t, programs: p, dir: dir, peers: peers, service: newService(t), addrs: map[string]string{}}
}

// claim waits until no other test uses a recorded cluster, whose addresses cannot change.
func claim(t *testing.T, addr string) {
	eventually(t, func() error {
		conn, err := net.ListenPacket("udp", addr)
		if err == nil {
			t.Cleanup(func() { conn.Close() })
		}
		return err
	})
}

func (s *site) path(name string) string { return filepath.Join(s.dir, name) }

func (s *site) has(name string) bool {
	_, err := os.Stat(s.path(name))
	return err == nil
}

func (s *site) read(name string) string {
	s.Helper()
	text, err := os.ReadFile(s.path(name))
	must(s.T, err)
	return string(text)
}

// config returns the path of a configuration file in which the site's directory and addresses are filled in.
// The current programs get it with the steps of an upgrade.
func (s *site) config(name string) string {
	path := filepath.Join(s.TempDir(), name+".yaml")
	text := strings.NewReplacer("$DIR", s.dir, "$SERVICE", s.service.addr, "$REDIS", s.redis).Replace(s.read(name + ".yaml"))
	if s.programs == current(s.T) {
		text = upgradeSettings(text)
	}
	write(s.T, path, text)
	return path
}

var (
	oldAccount = regexp.MustCompile(`\btenant:`)
	oldLookup  = regexp.MustCompile(`\bprobe(_after|_headers|_by_account)?:`)
	logStore   = regexp.MustCompile(`(?m)^log_store:.*\n`)
)

// upgradeSettings applies the changelog's steps for 1.4.0 to a configuration file. The retries of the recorded requests
// then prove that these steps move no key.
func upgradeSettings(text string) string {
	text = oldAccount.ReplaceAllString(text, "account:")
	text = oldLookup.ReplaceAllString(text, "lookup${1}:")
	text = strings.ReplaceAll(text, "on_unknown: probe", "on_unknown: lookup")
	text = logStore.ReplaceAllString(text, "")
	return strings.Replace(text, "account: jwt:sub\n", "account: jwt:sub\n  jwt_audience: ''\n", 1)
}

// names returns the names of the nodes, which are also those of their data directories.
func (s *site) names() (names []string) {
	for i := range max(1, len(s.peers)) {
		names = append(names, fmt.Sprint("n", i+1))
	}
	return names
}

// spawnNodes starts all nodes.
func (s *site) spawnNodes() {
	var peers []string
	for i, addr := range s.peers {
		peers = append(peers, s.names()[i]+"="+addr)
	}
	s.nodes = make([]*node, len(s.names()))
	for i := len(s.nodes) - 1; i >= 0; i-- { // The site keeps the addresses of the last one, n1.
		s.redis, s.addrs[toAPI], s.addrs[toNode] = freeAddr(s.T), freeAddr(s.T), freeAddr(s.T)
		args := []string{s.onced, "serve", "--config", s.config(toNode), "--node-id", s.names()[i], "--data-dir", s.path(s.names()[i]),
			"--http-addr", s.addrs[toAPI], "--gateway-addr", s.addrs[toNode]}
		if s.peers == nil {
			args = append(args, "--cluster-addr", freeAddr(s.T))
		} else {
			args = append(args, "--cluster-addr", s.peers[i], "--peers", strings.Join(peers, ","))
		}
		s.nodes[i] = &node{spawn(s.T, s.withKeys(args...)...), s.addrs[toAPI]}
	}
}

// startNodes starts all nodes, and waits until they are ready.
func (s *site) startNodes() {
	s.Helper()
	s.spawnNodes()
	for _, n := range s.nodes {
		awaitReady(s.T, n.Process, n.api, "/readyz")
	}
}

// startFrontends starts the middleware and the gateways that are processes of their own.
func (s *site) startFrontends() {
	s.Helper()
	api, addr := "http://"+s.addrs[toAPI], freeAddr(s.T)
	s.addrs[toMiddleware] = addr
	s.frontends = map[string]*harness.Process{
		toMiddleware: spawn(s.T, s.middleware, "-addr", addr, "-node", api, "-token", s.read("gateway.token"), "-service", s.service.addr),
	}
	health := map[string]string{toMiddleware: addr}
	files, err := filepath.Glob(s.path("*.yaml"))
	must(s.T, err)
	for _, file := range files {
		if name := strings.TrimSuffix(filepath.Base(file), ".yaml"); name != toNode {
			s.addrs[name], health[name] = freeAddr(s.T), freeAddr(s.T)
			s.frontends[name] = spawn(s.T, s.onced, "gateway", "--config", s.config(name), "--nodes", api,
				"--gateway-addr", s.addrs[name], "--http-addr", health[name])
		}
	}
	for name, p := range s.frontends {
		awaitReady(s.T, p, health[name], "/readyz")
	}
}

func (s *site) killFrontends() {
	for _, p := range s.frontends {
		p.Kill()
	}
}

// keyFile is the name of the file with the encryption keys, if the site has one.
const keyFile = "encryption.keys"

const encryptionKey = "c41f7a09d2e85b36a7c0491ed83f65b2097ae4c1d5b8f3206e9a7d14c0b35f82\n"

// withKeys adds the site's encryption keys, if any, to the arguments of a command.
func (s *site) withKeys(args ...string) []string {
	if s.has(keyFile) {
		return append(args, "--encryption-key-file", s.path(keyFile))
	}
	return args
}

// command runs a command of onced, and returns its output.
func (s *site) command(args ...string) string {
	s.Helper()
	out, err := run(s.TempDir(), append([]string{s.onced}, args...)...)
	must(s.T, err)
	return out
}

// operate runs a command of onced that calls the cluster as its operator.
func (s *site) operate(args ...string) string {
	s.Helper()
	return s.command(append(args, "--nodes", "http://"+s.addrs[toAPI], "--token", s.read("operator.token"))...)
}

// send sends a request. It repeats it while the response says that nothing was started.
func (s *site) send(r request) response {
	s.Helper()
	return s.sendTo(s.addrs[r.To], r)
}

func (s *site) sendTo(addr string, r request) (got response) {
	s.Helper()
	eventually(s.T, func() (err error) {
		if got, err = r.send(addr); err != nil {
			return harness.Permanent(fmt.Errorf("%s: %w", r, err))
		}
		if strings.HasSuffix(got.code(), "unavailable") {
			return fmt.Errorf("%s: %s", r, got)
		}
		return nil
	})
	return got
}

// api returns a call of the API, such as "GET /v1/keys", for a tenant. role selects the token.
func (s *site) api(role, tenant, line, body string) request {
	r := request{To: toAPI}.at(line).with("Host: localhost", "Authorization: Bearer "+s.read(role+".token"))
	if tenant != "" {
		r = r.with("Onced-Tenant: " + tenant)
	}
	return r.body("application/json", body)
}

// call makes a call of the API that must succeed, and returns the response.
func (s *site) call(r request) (result object) {
	s.Helper()
	got := s.send(r)
	if got.Status >= 300 || len(got.Body) > 0 && json.Unmarshal(got.Body, &result) != nil {
		s.Fatalf("%s: %s", r, got)
	}
	return result
}

// keyPath returns the path of a call for a key. call is "" or, for example, "/reserve".
func keyPath(scope, key, call string) string {
	return "/v1/keys/" + url.PathEscape(key) + call + "?scope=" + url.QueryEscape(scope)
}

// get returns the call that reads a record of a list.
func (s *site) get(rec object) request {
	return s.api("gateway", rec["tenant"].(string), "GET "+keyPath(rec["scope"].(string), rec["key"].(string), ""), "")
}

// list returns the records of a tenant, or of all tenants for "". It leaves out the gateway's short-lived locks.
func (s *site) list(tenant string) (records []object) {
	s.Helper()
	line := "GET /v1/keys?limit=1000"
	if tenant == "" {
		line += "&all_tenants=true"
	}
	page := s.call(s.api("gateway", tenant, line, ""))
	if page["next_cursor"] != "" {
		s.Fatalf("%s has more than one page", line)
	}
	for _, rec := range page["records"].([]any) {
		if rec := rec.(object); !isLock(rec) {
			records = append(records, rec)
		}
	}
	return records
}

func isLock(rec object) bool { return rec["scope"] == "onced:gateway" && rec["state"] != "completed" }

// askRedis sends a command to a database of the Redis port, and returns the reply as it was sent.
func (s *site) askRedis(db int, args ...string) string {
	s.Helper()
	conn, err := net.Dial("tcp", s.redis)
	must(s.T, err)
	defer conn.Close()
	must(s.T, conn.SetDeadline(time.Now().Add(timeout)))
	replies, reply := bufio.NewReader(conn), ""
	for _, command := range [][]string{{"AUTH", s.read("client.token")}, {"SELECT", strconv.Itoa(db)}, args} {
		text := fmt.Sprintf("*%d\r\n", len(command))
		for _, arg := range command {
			text += fmt.Sprintf("$%d\r\n%s\r\n", len(arg), arg)
		}
		_, err = io.WriteString(conn, text)
		must(s.T, err)
		reply, err = replies.ReadString('\n')
		must(s.T, err)
		if strings.HasPrefix(reply, "-ERASED") {
			return "-ERASED" // The text of an error may change.
		}
		if reply[0] == '-' {
			s.Fatalf("%q: %s", command, reply)
		}
	}
	if length, _ := strconv.Atoi(strings.TrimSpace(reply[1:])); reply[0] == '$' && length > 0 {
		value := make([]byte, length)
		_, err = io.ReadFull(replies, value)
		must(s.T, err)
		reply += string(value)
	}
	return reply
}
