package config

import (
	"math"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/internal/redistable"
)

// defaults returns what the command line parser returns without any flags.
func defaults(t *testing.T) Serve {
	t.Helper()
	s := Serve{NodeID: "n1", RequestTimeout: 10 * time.Second, ElectionTimeout: 400 * time.Millisecond}
	v := reflect.ValueOf(&s).Elem()
	for i := range v.NumField() {
		if d, ok := v.Type().Field(i).Tag.Lookup("default"); ok && v.Field(i).Kind() == reflect.String {
			v.Field(i).SetString(d)
		}
	}
	s.MaxRequestBytes, s.MaxResponseBytes = 1<<20, 1<<20
	return s
}

func write(t *testing.T, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "onced.yaml")
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func none(string) bool { return false }

// TestNames checks that flags and YAML settings have the same names.
func TestNames(t *testing.T) {
	fields := append(reflect.VisibleFields(reflect.TypeFor[Serve]()), reflect.VisibleFields(reflect.TypeFor[Gateway]())...)
	for _, f := range fields {
		name, key := f.Tag.Get("name"), f.Tag.Get("yaml")
		_, refused := f.Tag.Lookup("hidden")
		switch {
		case refused:
		case name == "" && f.Tag.Get("kong") != "-":
			t.Errorf("%s has neither a name nor kong:\"-\"", f.Name)
		case name != "" && name != "config" && key != strings.ReplaceAll(name, "-", "_"):
			t.Errorf("%s is --%s and %s:", f.Name, name, key)
		case name != "" && f.Tag.Get("kong") != "-" && f.Tag.Get("help") == "":
			t.Errorf("--%s has no help", name)
		}
	}
}

func TestEnvName(t *testing.T) {
	if got := EnvName("node-id"); got != "ONCED_NODE_ID" {
		t.Errorf("EnvName = %s", got)
	}
}

const testSecret = "5c1f0b6e9d3a4782b1e6c09f7a2d8354"

func TestDerivedSettings(t *testing.T) {
	s := defaults(t)
	s.ClusterAddr = "0.0.0.0:8481"
	s.NoAuth = true
	s.ClusterSecretFile = write(t, "  "+testSecret+"\n")
	s.Peers = Peers{{"n1", "a.example:8481"}, {"n2", "b.example:8481"}, {"n3", "c.example:8481"}}
	got, err := Load(s, none)
	if err != nil {
		t.Fatal(err)
	}
	if got.ClusterAdvertise != "a.example:8481" {
		t.Errorf("cluster_advertise = %q, want the address in peers", got.ClusterAdvertise)
	}
	if string(got.Secret.Value) != testSecret {
		t.Errorf("secret = %q", got.Secret.Value)
	}
	if got.GatewayAddr != "127.0.0.1:8080" || got.DrainTimeout != 10*time.Second {
		t.Errorf("gateway_addr %q, drain_timeout %s", got.GatewayAddr, got.DrainTimeout)
	}
}

func TestPrecedence(t *testing.T) {
	s := defaults(t)
	s.Config = write(t, "http_addr: 127.0.0.1:1111\nlog_level: warn\nrequest_timeout: 7s\nmax_request_bytes: 2MiB\npeers: n1=127.0.0.1:8481\ngateway_addr: 127.0.0.1:2222\n"+block)
	s.HTTPAddr = "127.0.0.1:3333"
	got, err := Load(s, func(flag string) bool { return flag == "http-addr" })
	if err != nil {
		t.Fatal(err)
	}
	if got.HTTPAddr != "127.0.0.1:3333" || got.LogLevel != "warn" || got.LogFormat != "text" {
		t.Errorf("http_addr %s, log_level %s, log_format %s", got.HTTPAddr, got.LogLevel, got.LogFormat)
	}
	if got.RequestTimeout != 7*time.Second || got.MaxRequestBytes != 2<<20 || len(got.Peers) != 1 {
		t.Errorf("request_timeout %s, max_request_bytes %s, peers %v", got.RequestTimeout, got.MaxRequestBytes, got.Peers)
	}
	if got.GatewayAddr != "127.0.0.1:2222" || got.Gateway.Addr != got.GatewayAddr {
		t.Errorf("gateway_addr %s, gateway.addr %s", got.GatewayAddr, got.Gateway.Addr)
	}
	if got.DrainTimeout != 45*time.Second {
		t.Errorf("drain_timeout %s, want the longest route timeout", got.DrainTimeout)
	}
}

const block = `gateway:
  addr: 127.0.0.1:9999
  upstream: http://127.0.0.1:3000
  account: header:X-Account
  routes:
    - match: POST /charge
      timeout: 45s
`

func TestGatewayAddressFromFile(t *testing.T) {
	s := defaults(t)
	s.Config = write(t, block)
	got, err := Load(s, none)
	if err != nil || got.GatewayAddr != "127.0.0.1:9999" {
		t.Errorf("gateway_addr %q, %v", got.GatewayAddr, err)
	}
}

func TestTokensAllowPublicAddress(t *testing.T) {
	s := defaults(t)
	s.Config = write(t, "tokens_file: tokens\nhttp_addr: 0.0.0.0:8480\ntenant_rate: 2.5\ntenant_burst: 10\ntenant_max_keys: 1000000\n")
	got, err := Load(s, none)
	if err != nil || got.TokensFile != "tokens" || got.TenantRate != 2.5 || got.TenantBurst != 10 || got.TenantMaxKeys != 1_000_000 {
		t.Errorf("%+v, %v", got, err)
	}
}

func TestRedisSettings(t *testing.T) {
	s := defaults(t)
	s.Config = write(t, "redis_addr: 127.0.0.1:6379\nredis_in_flight:\n  value: __in_flight__\n  lease: 30s\n")
	got, err := Load(s, none)
	if err != nil {
		t.Fatal(err)
	}
	if want := (redistable.MarkerPattern{Value: "__in_flight__", Lease: 30 * time.Second}); got.RedisAddr != "127.0.0.1:6379" || got.RedisInFlight[0] != want {
		t.Errorf("redis_addr %s, redis_in_flight %+v", got.RedisAddr, got.RedisInFlight)
	}
}

// TestEmptyValues checks that settings without a value keep their defaults.
func TestEmptyValues(t *testing.T) {
	for _, content := range []string{"", "# comment\n", "---\n", "request_timeout:\nhttp_addr:\n"} {
		s := defaults(t)
		s.Config = write(t, content)
		if got, err := Load(s, none); err != nil || got.RequestTimeout != s.RequestTimeout || got.HTTPAddr != s.HTTPAddr {
			t.Errorf("%q: got %+v, %v", content, got, err)
		}
	}
}

func TestInvalidFiles(t *testing.T) {
	for _, c := range []struct{ name, content, want string }{
		{"unknown key", "node_id: n1\nnod: x\n", `onced.yaml:2: unknown setting "nod"`},
		{"unknown key of the gateway", "gateway:\n  tenat: single\n", `onced.yaml:2: unknown setting "tenat"`},
		{"flag spelling", "node-id: n1\n", `unknown setting "node-id"`},
		{"wrong type", "node_id: [1]\n", "onced.yaml:1: "},
		{"twice", "node_id: a\nnode_id: b\n", "onced.yaml:2: "},
		{"invalid YAML", "node_id: 'a\n", "onced.yaml:2: "},
		{"two documents", "node_id: a\n---\nnode_id: b\n", "a single YAML document"},
		{"bad duration", "\nrequest_timeout: soon\n", "onced.yaml:2: invalid duration"},
		{"bare duration", "request_timeout: 10\n", "onced.yaml:1: invalid duration"},
		{"bad bool", "no_auth: perhaps\n", "onced.yaml:1: expected true or false"},
		{"bad number", "tenant_rate: many\n", "onced.yaml:1: expected a number"},
		{"a fraction", "tenant_rate: 5\ntenant_burst: 1.5\n", `onced.yaml:2: expected a whole number, got "1.5"`},
		{"out of range", "\ntenant_rate: -1\n", "onced.yaml:2: tenant_rate: -1 is out of range"},
		{"wrong indentation", "node_id: a\n data_dir: b\n", "onced.yaml:2: "},
		{"missing bracket", "node_id: a\nlog_level: [a\n", "onced.yaml:2: "},
		{"unknown anchor", "node_id: a\nlog_level: *b\n", `onced.yaml:2: unknown anchor "b"`},
		{"empty gateway", "node_id: a\ngateway:\n", "onced.yaml:2: gateway has no value"},
		{"empty list of routes", "gateway:\n  account: single\n  upstream: http://127.0.0.1:1\n  routes:\n", "onced.yaml:4: routes has no value"},
		{"empty route", "gateway:\n  account: single\n  upstream: http://127.0.0.1:1\n  routes:\n    - match: POST /a\n    - null\n", "onced.yaml:6: an item has no value"},
		{"a list", "- node_id\n", "onced.yaml:1: expected"},
		{"marker without redis_addr", "redis_in_flight: {value: a, lease: 30s}\n", "onced.yaml:1: redis_in_flight: it has no effect without redis_addr"},
		{"marker without a value", "redis_addr: 127.0.0.1:1\nredis_in_flight: {lease: 30s}\n", "onced.yaml:2: redis_in_flight: value: "},
		{"marker without a lease", "redis_addr: 127.0.0.1:1\nredis_in_flight: {value: a}\n", "onced.yaml:2: redis_in_flight: lease: 0s is out of range"},
		{"marker with a long lease", "redis_addr: 127.0.0.1:1\nredis_in_flight: {value: a, lease: 25h}\n", "use 100ms to 24h0m0s"},
		{"marker with an unknown setting", "redis_addr: 127.0.0.1:1\nredis_in_flight: {value: a, time: 30s}\n", `onced.yaml:2: unknown setting "time"`},
		{"bad size", "max_request_bytes: 1 XB\n", `onced.yaml:1: invalid size "1 XB"`},
		{"a list of names", "node_id: [a, b]\n", "onced.yaml:1: expected a single value, got a list"},
		{"bad peers", "peers: n1\n", `onced.yaml:1: "n1" is not a peer`},
		{"invalid gateway", "gateway:\n  upstream: http://127.0.0.1:1\n", "gateway: account"},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := defaults(t)
			s.Config = write(t, c.content)
			_, err := Load(s, none)
			wantLine(t, err, c.want)
		})
	}
	s := defaults(t)
	s.Config = filepath.Join(t.TempDir(), "none.yaml")
	_, err := Load(s, none)
	wantLine(t, err, "none.yaml")
}

func wantLine(t *testing.T, err error, want string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("error %v, want %q in it", err, want)
	}
	if err != nil && strings.Contains(err.Error(), "\n") {
		t.Errorf("the error has more than one line: %v", err)
	}
}

func TestInvalidSettings(t *testing.T) {
	three := Peers{{"n1", "127.0.0.1:1"}, {"n2", "127.0.0.1:2"}, {"n3", "127.0.0.1:3"}}
	for _, c := range []struct {
		name   string
		change func(s *Serve)
		want   string
	}{
		{"node id", func(s *Serve) { s.NodeID = "a b" }, "node_id"},
		{"data dir", func(s *Serve) { s.DataDir = "" }, "data_dir"},
		{"no port", func(s *Serve) { s.HTTPAddr = "127.0.0.1" }, "http_addr"},
		{"bad port", func(s *Serve) { s.HTTPAddr = "127.0.0.1:http" }, "http_addr"},
		{"high port", func(s *Serve) { s.ClusterAddr = "127.0.0.1:65536" }, "cluster_addr"},
		{"peers and port 0", func(s *Serve) { s.Peers, s.ClusterAddr = three, "127.0.0.1:0" }, "cluster_addr"},
		{"unspecified", func(s *Serve) { s.ClusterAddr = "0.0.0.0:8481" }, "cluster_advertise"},
		{"not a member", func(s *Serve) { s.Peers, s.NodeID = three, "n4" }, "this node, n4, is not in the list; set node_id, which is the host name by default, to this node's name in the list (n1, n2, n3)"},
		{"other advertise", func(s *Serve) { s.Peers, s.ClusterAdvertise = three, "127.0.0.1:9" }, "use the same address"},
		{"peer twice", func(s *Serve) {
			s.Peers = Peers{{"n1", "127.0.0.1:1"}, {"n1", "127.0.0.1:2"}}
		}, "repeats"},
		{"peer's address twice", func(s *Serve) {
			s.Peers = Peers{{"n1", "127.0.0.1:1"}, {"n2", "127.0.0.1:1"}}
		}, "repeats"},
		{"peer's port", func(s *Serve) { s.Peers = Peers{{"n1", "127.0.0.1:1"}, {"n2", "127.0.0.1:0"}} }, "peers"},
		{"open cluster", func(s *Serve) { s.ClusterAddr, s.NoAuth = "10.0.0.1:8481", true }, "cluster_secret_file"},
		{"open peers", func(s *Serve) {
			s.NoAuth = true
			s.Peers = Peers{{"n1", "127.0.0.1:1"}, {"n2", "10.0.0.2:1"}}
		}, "cluster_secret_file"},
		{"open API", func(s *Serve) { s.HTTPAddr = ":8480" }, "tokens_file"},
		{"open Redis port", func(s *Serve) { s.RedisAddr = ":6379" }, "tokens_file"},
		{"Redis port without a host", func(s *Serve) { s.RedisAddr = "6379" }, "redis_addr"},
		{"API on a host name", func(s *Serve) { s.HTTPAddr = "me.example:8480" }, "tokens_file"},
		{"open cluster with a secret", func(s *Serve) {
			s.ClusterAddr, s.ClusterSecretFile = "10.0.0.1:8481", write(t, testSecret)
		}, "tokens_file"},
		{"tokens and no_auth", func(s *Serve) { s.TokensFile, s.NoAuth = "tokens", true }, "no_auth: tokens_file is set too"},
		{"rate", func(s *Serve) { s.TenantRate = -1 }, "tenant_rate"},
		{"low rate", func(s *Serve) { s.TenantRate = 0.0001 }, "tenant_rate"},
		{"NaN rate", func(s *Serve) { s.TenantRate = math.NaN() }, "tenant_rate"},
		{"infinite rate", func(s *Serve) { s.TenantRate = math.Inf(1) }, "tenant_rate"},
		{"burst", func(s *Serve) { s.TenantRate, s.TenantBurst = 1, -1 }, "tenant_burst"},
		{"burst without a rate", func(s *Serve) { s.TenantBurst = 5 }, "without tenant_rate"},
		{"quota", func(s *Serve) { s.TenantMaxKeys = -1 }, "tenant_max_keys"},
		{"short secret", func(s *Serve) { s.ClusterSecretFile = write(t, "short \n") }, "the secret is 5 bytes long"},
		{"guessable secret", func(s *Serve) { s.ClusterSecretFile = write(t, "onced-production") }, "keep it as their gateway_secret_file"},
		{"short gateway secret", func(s *Serve) { s.GatewaySecretFile = write(t, "fifteen letters") }, "gateway_secret_file: the secret is 15 bytes long"},
		{"missing secret", func(s *Serve) { s.ClusterSecretFile = "/nonexistent/secret" }, "cluster_secret_file"},
		{"join and peers", func(s *Serve) { s.Peers, s.Join = three, "127.0.0.1:9" }, "join"},
		{"join without a port", func(s *Serve) { s.Join = "127.0.0.1" }, "join"},
		{"join without a secret", func(s *Serve) { s.Join = "10.0.0.1:8481" }, "cluster_secret_file"},
		{"one certificate file", func(s *Serve) { s.ClusterTLSCert = "a.pem" }, "all three or none"},
		{"request timeout 0", func(s *Serve) { s.RequestTimeout = 0 }, "request_timeout"},
		{"election timeout", func(s *Serve) { s.ElectionTimeout = time.Millisecond }, "election_timeout"},
		{"drain timeout", func(s *Serve) { s.DrainTimeout = -time.Second }, "drain_timeout"},
		{"request bytes", func(s *Serve) { s.MaxRequestBytes = 0 }, "max_request_bytes"},
		{"response bytes", func(s *Serve) { s.MaxResponseBytes = MaxBodyBytes + 1 }, "max_response_bytes"},
		{"log level", func(s *Serve) { s.LogLevel = "loud" }, "log_level"},
		{"replace without other members", func(s *Serve) { s.Replace = "n1" }, "set peers or join"},
		{"cluster ID", func(s *Serve) { s.ClusterID = "production" }, "32 hexadecimal digits"},
		{"log format", func(s *Serve) { s.LogFormat = "xml" }, "log_format"},
		{"gateway without routes", func(s *Serve) { s.GatewayAddr = "127.0.0.1:1" }, "gateway_addr"},
		{"open gateway", func(s *Serve) {
			s.Config = write(t, strings.Replace(block, "127.0.0.1:9999", "0.0.0.0:9999", 1))
		}, "tokens_file"},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := defaults(t)
			c.change(&s)
			_, err := Load(s, none)
			wantLine(t, err, c.want)
		})
	}
}

func TestLoopback(t *testing.T) {
	for addr, want := range map[string]bool{
		"127.0.0.1:1": true, "127.9.9.9:1": true, "[::1]:1": true, "localhost:1": true,
		":1": false, "0.0.0.0:1": false, "[::]:1": false, "10.0.0.1:1": false, "node.example:1": false,
	} {
		if got := IsLoopback(addr); got != want {
			t.Errorf("IsLoopback(%s) = %t", addr, got)
		}
	}
}

func TestBytes(t *testing.T) {
	for text, want := range map[string]Bytes{"0": 0, "7": 7, "1KiB": 1 << 10, "3MiB": 3 << 20, "2GiB": 2 << 30} {
		var b Bytes
		if err := b.UnmarshalText([]byte(text)); err != nil || b != want || b.String() != text {
			t.Errorf("%s: got %d, %v, as text %s", text, b, err, b)
		}
	}
	for _, text := range []string{"", "-1", "1M", "MiB", "9223372036854775807KiB"} {
		var b Bytes
		if err := b.UnmarshalText([]byte(text)); err == nil {
			t.Errorf("%q was accepted as %d", text, b)
		}
	}
}
