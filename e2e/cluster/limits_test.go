//go:build e2e && linux

package cluster

import (
	"crypto/rand"
	endian "encoding/binary"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/testenv"
)

const (
	kib = 1 << 10
	mib = 1 << 20
)

// limitCase is an input past a limit, or one whose shape could need much more memory than its size.
type limitCase struct {
	name string
	send attempt
	want string // parts of the response, separated by " … "
}

// cappedNode is a node with the default limits, a gateway, and a Redis port. It and its commands run under the memory cap.
type cappedNode struct {
	*harness.Node
	cluster *rig.Cluster
	program string
	refused atomic.Int64 // executions of requests that the gateway must refuse
}

// TestInputPastLimits sends input past each limit that the docs state. The node must name the cause and continue to serve.
func TestInputPastLimits(t *testing.T) {
	testenv.Processes(t)
	plain, err := testenv.Binary(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	n := &cappedNode{program: testenv.Capped(t, plain)}
	service := httptest.NewServer(n)
	defer service.Close()
	n.cluster = rig.NewCluster(t, 1, func(node *harness.Node) {
		n.Node, node.Binary, node.Settings["redis_addr"] = node, n.program, node.Redis
		node.Settings["gateway"] = harness.Settings{
			"addr": node.Gateway, "upstream": service.URL, "account": "single", "body_timeout": "1m",
			"max_body_memory": "128MiB", // what one account gets by default
			"routes": []harness.Settings{
				{"match": "POST /refused"}, {"match": "POST /shop.Shop/Refused"}, {"match": "POST /accepted/{shape}", "wait": "1m"},
				{"match": "POST /form", "key_from": []string{"form:id"}}, {"match": "POST /json", "key_from": []string{"body:/id"}},
			},
		}
	})
	n.cluster.StartNodes()
	for _, group := range []struct {
		name    string
		senders int // at the same time
		cases   []limitCase
	}{
		{"API", 8, n.apiCases()},
		{"gateway", 8, n.gatewayCases()},
		{"responses", 1, n.responseCases()},
		{"Redis", 8, n.redisCases()},
		{"connections", 1, n.connectionCases()},
		{"commands", 1, n.commandCases(t, service.URL)},
	} {
		for _, c := range group.cases {
			t.Run(group.name+"/"+c.name, func(t *testing.T) { n.check(t, c, group.senders) })
		}
	}
	if runs := n.refused.Load(); runs != 0 {
		t.Errorf("%d refused requests have reached the service", runs)
	}
}

func (n *cappedNode) check(t *testing.T, c limitCase, senders int) {
	responses := make([]string, senders)
	var sending sync.WaitGroup
	for i := range responses {
		sending.Go(func() { responses[i] = c.send() })
	}
	sending.Wait()
	for _, got := range slices.Compact(responses) {
		if slices.ContainsFunc(strings.Split(c.want, " … "), func(part string) bool { return !strings.Contains(got, part) }) {
			t.Errorf("got %.600q, want %q", got, c.want)
		}
	}
	rig.Eventually(t, func() error {
		if r := rig.Post(n.Gateway, "/accepted/next", rand.Text(), "{}"); r.Status != http.StatusCreated && n.Running() {
			return fmt.Errorf("the next request: %s", r)
		}
		return nil
	})
	if !n.Running() {
		t.Errorf("the node has ended: %v", n.Err())
		n.cluster.StartNodes()
	}
}

// ServeHTTP is the service behind the gateway.
func (n *cappedNode) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	io.Copy(io.Discard, r.Body)
	shape, accepted := strings.CutPrefix(r.URL.Path, "/accepted/")
	switch {
	case r.URL.Path == "/v1/cluster": // a wrong address in --nodes
		unending(`{"node_id":"`, "a").writeTo(w)
		return
	case r.URL.Path == "/healthz": // the same command asks for the cluster first
	case !accepted:
		n.refused.Add(1)
	case shape == "headers":
		w.Header().Set("X-Large", filled("a", mib))
	case shape == "events":
		w.Header().Set("Content-Type", "text/event-stream")
	}
	w.WriteHeader(http.StatusCreated)
	if shape == "large" || shape == "events" {
		for piece, i := []byte(filled("data:a\n\n", mib)), 0; i < 600; i++ {
			w.Write(piece)
		}
	}
}

func (n *cappedNode) apiCases() (cases []limitCase) {
	send := func(path string, body oversized) attempt { return chunkedHTTP(n.API, requestHead("POST "+path), body) }
	get := func(target string, headers ...string) attempt {
		return overHTTP(n.API, whole(requestHead("GET "+target, headers...), "\r\n"))
	}
	for path, want := range map[string]string{
		"/v1/keys/k/complete": "response_too_large", "/v1/keys/k/resolve": "response_too_large", "/v1/batch": "exceeds 8388608 bytes",
		"/v1/keys/k/reserve": "", "/v1/keys/k/release": "", "/v1/keys/k/renew": "", "/v1/redis/markers": "", "/v1/reports": "",
		"/v1/routes": "", "/v1/routes/accept": "", "/v1/gap/start": "", "/v1/gap/end": "", "/v1/cluster/members": "",
	} {
		if want == "" {
			want = "exceeds 1048576 bytes"
		}
		declared := whole(requestHead("POST "+path, "Content-Length: 1099511627776"), "\r\n")
		cases = append(cases,
			limitCase{"endless body of " + path, send(path, unending(`{"a":"`, "a")), "413 … " + want},
			limitCase{"declared length of " + path, overHTTP(n.API, declared), "413 … " + want})
	}
	const almost = mib - kib
	long := filled("a", almost)
	for field, limit := range map[string]int{"fingerprint": 256, "owner": 64, "route": 256, "request": kib, "service": 64} {
		body := whole(`{"`, field, `":"`, long, `","fingerprint":""}`)
		if field == "fingerprint" {
			body = whole(`{"fingerprint":"`, long, `"}`)
		}
		cases = append(cases, limitCase{field, send("/v1/keys/k/reserve", body), fmt.Sprintf("400 … %s is … the maximum is %d", field, limit)})
	}
	const complete = `{"operations":[{"op":"complete","key":"k","token":1,"response":{"status":200,"headers":[`
	return append(cases, []limitCase{
		{"endless request line", overHTTP(n.API, unending("GET /", "a")), "431"},
		{"endless headers", overHTTP(n.API, unending(requestHead("GET /v1/keys"), "a:\r\n")), "431"},
		{"key", get("/v1/keys/" + filled("k", 16*kib)), "400 … the maximum is 255"},
		{"scope", get("/v1/keys/k?scope=" + filled("s", 16*kib)), "400 … the maximum is 255"},
		{"tenant", get("/v1/keys/k", "Onced-Tenant: "+filled("t", 16*kib)), "400 … 1 to 128 characters"},
		{"page", get("/v1/keys?limit=2000000000"), "400 … from 1 to 1000"},
		{"wait", get("/v1/keys/k?wait=100h"), "400 … up to 1m"},
		{"searched ID", get("/v1/search?id=" + filled("i", 16*kib)), "400 … expected 1 to 4096"},
		{"reason", send("/v1/keys/k/resolve", whole(`{"outcome":"released","reason":"`, long, `"}`)), "400 … the maximum is 1024"},
		{"checkpoint", send("/v1/keys/k/renew", whole(`{"token":1,"checkpoint":[`, filled("[],", almost), `0]}`)), "400 … the maximum is 4096"},
		{"nesting", send("/v1/keys/k/renew", whole(`{"token":1,"checkpoint":`, filled("[", almost))), "400 … exceeded max depth"},
		{"compression", chunkedHTTP(n.API, requestHead("POST /v1/batch", "Content-Encoding: gzip"), unending("", gzipped(long))), "400 … without compression"},
		{"response body", send("/v1/keys/k/complete", whole(`{"token":1,"response":{"status":200,"body":"`, long, long, `"}}`)), "413 … up to 1048576 bytes"},
		{"response headers", send("/v1/batch", whole(complete, filled(`["a",""],`, 8*almost), `["a",""]]}}]}`)), "response_too_large … 327680"},
		{"parts of a response header", send("/v1/batch", whole(complete, "[", filled(`"",`, 8*almost), `""]]}}]}`)), `invalid_request … expected [\"Name\"`},
		{"operations", send("/v1/batch", whole(`{"operations":[`, filled("{},", 8*almost), "{}]}")), "400 … up to 1000"},
		{"fields of an operation", send("/v1/batch", whole(`{"operations":[{`, distinctFields(8*almost), `"op":"complete","key":"k"}]}`)), "invalid_request … is unknown"},
		{"fields of a checkpoint", send("/v1/batch", whole(`{"operations":[{"op":"renew","key":"k","token":1,"checkpoint":{`, distinctFields(8*almost), `"":0}}]}`)), "invalid_request … the maximum is 1048576"},
		{"routes", send("/v1/routes", whole(`{"routes":[`, filled("{},", almost), "{}]}")), "400 … 200"},
		{"settings of a route", send("/v1/routes", whole(`{"routes":[{"name":"a","match":"a","purpose":"use","settings":[`, filled("{},", almost), "{}]}]}")), "400 … 16"},
		{"digests", send("/v1/routes/accept", whole(`{"digests":[`, filled(`"",`, almost), `""]}`)), "400 … 10000"},
		{"observed routes", send("/v1/reports", whole(`{"observed":[`, filled("{},", almost), "{}]}")), "400 … 100"},
		{"unmatched requests", send("/v1/reports", whole(`{"unmatched":[`, filled("{},", almost), "{}]}")), "400 … 100"},
	}...)
}

func (n *cappedNode) gatewayCases() []limitCase {
	const (
		json, form, multipart = "application/json", "application/x-www-form-urlencoded", "multipart/form-data; boundary=b"
		tooLarge              = "413 … larger than 1048576 bytes"
		almost                = mib - kib
	)
	send := func(path, contentType string, body oversized, headers ...string) attempt {
		return chunkedHTTP(n.Gateway, requestHead("POST "+path, append(headers, "Content-Type: "+contentType, "Idempotency-Key: "+rand.Text())...), body)
	}
	bomb := filled(gzipped(filled("\x00", 8*mib)), almost) // about 1 GiB
	call := "http://" + n.Gateway + "/shop.Shop/Refused"
	return []limitCase{
		{"endless request line", overHTTP(n.Gateway, unending("POST /refused?", "a&")), "431"},
		{"endless headers", overHTTP(n.Gateway, unending(requestHead("POST /refused"), "a:\r\n")), "431"},
		{"key", overHTTP(n.Gateway, whole(requestHead("POST /refused", "Idempotency-Key: "+filled("k", 32*kib)), "\r\n")), "400 … the maximum is 191"},
		{"declared length", overHTTP(n.Gateway, whole(requestHead("POST /refused", "Idempotency-Key: k", "Content-Length: 1099511627776"), "\r\n")), tooLarge},
		{"endless JSON", send("/refused", json, unending("[", "{},")), tooLarge},
		{"endless JSON with the key", send("/json", json, unending("[", "{},")), tooLarge},
		{"endless form", send("/form", form, unending("id=1", "&a")), tooLarge},
		{"endless upload", send("/refused", multipart, unending("--b\r\n\r\n", "a")), tooLarge},
		{"gzip", send("/refused", json, whole(bomb), "Content-Encoding: gzip"), tooLarge},
		{"gzip in gzip", send("/refused", json, whole(gzipped(bomb)), "Content-Encoding: gzip, gzip"), tooLarge},
		{"fields of a form", send("/form", form, whole("id=1", filled("&", almost))), "400 … more than 10000 fields"},
		{"parts of a form", send("/form", multipart, whole(filled("--b\r\n\r\n\r\n", almost), "--b--")), "400 … more than 10000 fields"},
		{"nesting before the key", send("/json", json, whole(`{"a":`, filled("[", almost))), "400 … JSON"},
		{"declared gRPC message", overGRPC(call, unending("\x00\xff\xff\xff\xff", "a")), "larger than 1048576 bytes"},
		{"endless gRPC messages", overGRPC(call, unending("", "\x00\x00\x00\x00\x00")), "the call is a stream"},
		// These bodies are within the limits.
		{"empty items", send("/accepted/items", json, whole("[", filled("{},", almost), "{}]")), "201"},
		{"fields", send("/accepted/fields", json, whole("{", distinctFields(almost), `"":0}`)), "201"},
		{"nesting", send("/accepted/nesting", json, whole(filled("[", almost))), "201"},
		{"empty fields", send("/accepted/form", form, whole(filled("&", almost))), "201"},
		{"headers of a part", send("/accepted/part", multipart, whole("--b\r\n", filled("a:\r\n", almost), "\r\n\r\n--b--")), "201"},
	}
}

// responseCases has responses of the service that are past a limit. The client gets them, but they are not stored.
func (n *cappedNode) responseCases() []limitCase {
	send := func(shape string) attempt {
		return chunkedHTTP(n.Gateway, requestHead("POST /accepted/"+shape, "Idempotency-Key: "+shape), whole())
	}
	return []limitCase{
		{"large", send("large"), "201 … (629145600 bytes)"},
		{"retry of a large one", send("large"), "response_not_kept"},
		{"event stream", send("events"), "201 … (629145600 bytes)"},
		{"retry of an event stream", send("events"), "response_not_kept"},
		{"headers", send("headers"), "outcome_unknown"},
	}
}

func (n *cappedNode) redisCases() []limitCase {
	send := func(args ...string) attempt { return overRedis(n.Redis, whole(redisCommand(args...))) }
	keys := func(command string, n int) []string {
		return append([]string{command}, slices.Repeat([]string{"k"}, n)...)
	}
	return []limitCase{
		{"endless line", overRedis(n.Redis, unending("", "a")), "too big inline request"},
		{"declared arguments", overRedis(n.Redis, unending("*2000000000\r\n", "$0\r\n\r\n")), "invalid multibulk length"},
		{"declared length", overRedis(n.Redis, unending("*1\r\n$2000000000\r\n", "a")), "invalid bulk length"},
		{"empty arguments", overRedis(n.Redis, unending("*1000000\r\n", "$0\r\n\r\n")), "the command is too large"},
		{"command", send("SET", "k", filled("v", 70*mib)), "the command is too large"},
		{"value", send("SET", "k", filled("v", mib+1)), "expected at most 1048576"},
		{"key", send("GET", filled("k", mib)), "expected at most 16384"},
		{"keys", send(keys("DEL", 30_000)...), "expected at most 1000"},
		{"largest value", send("SET", "k", filled("v", mib)), "+OK"},
		{"values of an MGET", send(keys("MGET", 1000)...), "more than 8388608 bytes"},
	}
}

// connectionCases exceed the limits that all clients share, with inputs that lack their last bytes.
func (n *cappedNode) connectionCases() []limitCase {
	almostAll := func(addr, input, rest string) attempt {
		return func() string { return firstRefusal(addr, input, rest) }
	}
	value := filled("v", mib)
	return []limitCase{
		{"bodies", almostAll(n.Gateway, requestHead("POST /refused", "Idempotency-Key: k", "Content-Length: 1048576")+"\r\n"+value[1:], ""), "503 … max_body_memory"},
		{"bodies without a length", almostAll(n.Gateway, requestHead("POST /refused", "Idempotency-Key: k", "Transfer-Encoding: chunked")+"\r\n100000\r\n"+value[1:], ""), "503 … max_body_memory"},
		{"values", almostAll(n.Redis, "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1048576\r\n"+value, "\r\n"), "TRYAGAIN … too many large values"},
		{"arguments", almostAll(n.Redis, "*18\r\n$3\r\nDEL\r\n"+strings.Repeat("$65536\r\n"+value[:64*kib]+"\r\n", 16), "$0\r\n\r\n"), "TRYAGAIN … too many large values"},
	}
}

// firstRefusal sends an input on more connections than the memory cap has room for. It then sends the rest on each
// connection until one gets TRYAGAIN. Even the last input may fit, because refused inputs free their memory.
// If rest is empty, the first response is the refusal.
func firstRefusal(addr, input, rest string) (response string) {
	const connections = 600
	responses := make(chan string, connections)
	var open []net.Conn
	for i, data := 0, []byte(input); i < connections; i++ {
		c, err := net.Dial("tcp", addr)
		if err != nil {
			return err.Error()
		}
		defer c.Close()
		c.SetDeadline(time.Now().Add(rig.Timeout))
		go func() {
			received := make([]byte, 4*kib)
			n, err := c.Read(received)
			responses <- fmt.Sprint(string(received[:n]), err)
		}()
		c.Write(data) // It fails after a refusal.
		open = append(open, c)
	}
	for _, c := range slices.Backward(open) {
		io.WriteString(c, rest)
		if response = <-responses; rest == "" || strings.HasPrefix(response, "-TRYAGAIN") {
			break
		}
	}
	return response
}

func (n *cappedNode) commandCases(t *testing.T, notANode string) []limitCase {
	dir := t.TempDir()
	backup, config := filepath.Join(dir, "backup"), strings.TrimSuffix(n.Log, ".log")+".yaml"
	api := "--nodes=http://" + n.API
	rig.Run(t, "backup", api, backup).Want(t, 0)
	saved, err := os.ReadFile(backup)
	if err != nil {
		t.Fatal(err)
	}
	label := string(saved[:33]) // The list of files follows, as in store/stream.go.
	file := func(name string, size uint64) string {
		return string(endian.BigEndian.AppendUint64(append(endian.BigEndian.AppendUint16(nil, uint16(len(name))), name...), size))
	}
	restore := func(in oversized) attempt {
		return overStdin(n.program, in, "restore", "--node-id=n1", "--data-dir="+t.TempDir(), "-")
	}
	resolve := func(in oversized, args ...string) attempt {
		return overStdin(n.program, in, append([]string{"keys", "resolve", api, "--reason=r"}, args...)...)
	}
	list := func(in oversized) attempt { return resolve(in, "--outcome=released", "--dry-run", "--from=-") }
	verify := func(args ...string) attempt {
		return overStdin(n.program, whole(), append([]string{"verify", "--config", config, "http://" + n.Gateway + "/refused"}, args...)...)
	}
	const (
		record   = `{"key":"k","tenant":"t","state":"unknown","token":1},`
		damaged  = "exit code 1 … not a complete backup … "
		tooLarge = "exit code 2 … larger than the limit"
	)
	return []limitCase{
		{"endless backup", restore(unending("", "\x00")), damaged + "no valid header"},
		{"endless data after a backup", restore(unending(string(saved), "a")), damaged + "data after its end"},
		{"declared files of a backup", restore(unending(label+"\xff\xff\xff\xff", file("a", 0))), damaged + "4294967295 files"},
		{"names in a backup", restore(unending(label+"\x00\x10\x00\x00", file(filled("a", 255), 0))), damaged + "names of its files"},
		{"declared size in a backup", restore(unending(label+"\x00\x00\x00\x01"+file("a", 1<<60), "a")), "exit code 1 … free space"},
		{"declared sizes that overflow", restore(whole(label, "\x00\x00\x00\x02", file("a", 1<<62), file("b", 1<<62))), damaged + `a file "b"`},
		{"endless list", list(unending(`{"records":[`, record)), tooLarge},
		{"empty items in a list", list(whole(`{"records":[`, filled("{},", 32*mib), `{}],"next_cursor":""}`)), "exit code 2 … record"},
		{"records in a list", list(whole(`{"records":[`, filled(record, 60*mib), `{}],"next_cursor":""}`)), "exit code 2 … 100000"},
		{"endless response", resolve(whole(), "k", "--outcome=completed", "--response=/dev/zero"), tooLarge},
		{"endless body", resolve(whole(), "k", "--outcome=completed", "--status=200", "--body-file=/dev/zero"), tooLarge},
		{"endless sample", verify("--json=@/dev/zero"), tooLarge},
		{"endless headers of a sample", verify("--header=@/dev/zero"), tooLarge},
		{"endless confirmation", n.confirmEndlessly(t, saved), "exit code 2 … nothing was changed"},
		{"endless status", overStdin(n.program, whole(), "members", "list", "--nodes", notANode), "exit code 1 … larger than the limit"},
	}
}

// confirmEndlessly responds to the question of onced recover with a line that never ends.
func (n *cappedNode) confirmEndlessly(t *testing.T, backup []byte) attempt {
	offline := []string{"--node-id=n1", "--data-dir=" + t.TempDir()}
	return func() string {
		overStdin(n.program, whole(string(backup)), append([]string{"restore", "-"}, offline...)...)()
		return overStdin(n.program, unending("", "y"), append([]string{"recover"}, offline...)...)()
	}
}
