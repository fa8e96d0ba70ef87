package config

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/lab/saved"
)

const cleanFile = `node_id: n1
peers: n1=127.0.0.1:1,n2=127.0.0.1:2
cluster_addr: 127.0.0.1:1
request_timeout: 1m30s
drain_timeout: 24h
shutdown_delay: 2s
max_request_bytes: 1000000
tenant_max_keys: 500
metrics_by_tenant: true
log_level: warn
log_format: json
redis_addr: 127.0.0.1:3
redis_in_flight: {value: Running, lease: 1m}
gateway:
  upstream: http://127.0.0.1:3000
  account: header:X-Account
  routes:
    - match: POST /Zoë
      key: optional
      contract: stripe
      on_unknown: lookup
      lookup: GET /Find/{key}
      authorize: "off"
      fingerprint: {body: raw}
`

const typedFile = `# The first node
node_id: n1 # its name
peers:
  - n1=127.0.0.1:1
  - n2=127.0.0.1:2
cluster_addr: 127.0.0.1:1
request_timeout: 1.5 min
drain_timeout: 1d
shutdown_delay: 2 s
max_request_bytes: 1MB
tenant_max_keys: "0500"
backup_dir: off
metrics_by_tenant: "true"
log_level: WARNING
log_format: JSON
election_timeout: null
backup_s3: ~
redis_addr: 127.0.0.1:3
redis_in_flight: {value: Running, lease: 60 seconds}
gateway:
  upstream: http://127.0.0.1:3000
  account: Header:X-Account
  service: null
  routes:
    - match: post  /Zoë
      key: Optional
      contract: Stripe
      on_unknown: LOOKUP
      lookup: get /Find/{key}
      authorize: false
      retention: null
      fingerprint: {body: Raw, headers: null}
`

func loadFile(t *testing.T, path string) (Serve, error) {
	s := defaults(t)
	s.Config = path
	s, err := Load(s, none)
	s.Config, s.DataDir = "", ""
	return s, err
}

func TestFilesAsPeopleSaveThem(t *testing.T) {
	want, err := loadFile(t, write(t, cleanFile))
	if err != nil || want.RequestTimeout != 90*time.Second || want.RedisInFlight[0].Value != "Running" || want.Gateway.Routes[0].Match != "POST /Zoë" {
		t.Fatalf("the clean file gives %+v, %v", want, err)
	}
	same := func(t *testing.T, path string) {
		if got, err := loadFile(t, path); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%v\ngot %+v with %+v\nwant %+v with %+v", err, got, got.Gateway, want, want.Gateway)
		}
	}
	saved.Each(t, "onced.yaml", typedFile, same)
	for _, peers := range []string{"{n1: '127.0.0.1:1', n2: '127.0.0.1:2'}", "[n1: '127.0.0.1:1', n2: '127.0.0.1:2']", "n1 = 127.0.0.1:1, n2 = 127.0.0.1:2"} {
		same(t, write(t, strings.Replace(cleanFile, "n1=127.0.0.1:1,n2=127.0.0.1:2", peers, 1)))
	}
}

func TestGatewayFilesAsPeopleSaveThem(t *testing.T) {
	saved.Each(t, "token", "# for the gateway\nonced_abc # until May\n", func(t *testing.T, token string) {
		g, err := LoadGateway(gatewayDefaults(write(t, "nodes: [http://a:1, http://b:2]\ntoken_file: "+token+"\n"+
			"request_timeout: &t 5 s\ngateway: {upstream: 'http://c:3', account: Single, routes: [{match: /a, lease: *t, retention: 30d}]}\n")), none)
		if err != nil || g.Nodes != "http://a:1,http://b:2" || g.RequestTimeout != 5*time.Second || g.Gateway.Tenant != "single" {
			t.Fatalf("got %+v, %v", g, err)
		}
		if got, err := g.ReadToken(); got != "onced_abc" {
			t.Errorf("the token is %q, %v", got, err)
		}
	})
}

func TestAmbiguousFiles(t *testing.T) {
	for content, want := range map[string]string{
		"backup_interval: 1M":                                 `onced.yaml:1: invalid duration "1M": M can mean minutes or months`,
		"\nmax_request_bytes: 1m":                             `onced.yaml:2: invalid size "1m": programs disagree`,
		"gateway:\n\taccount: single":                         "onced.yaml:2: a line is indented with a tab",
		"node_id: a\n# caf\xe9":                               "onced.yaml:2: the text is not in UTF-8",
		"node_id: a\nlog_level:\u00a0info\njoin: b":           "onced.yaml:2: the line has a no-break space",
		"```yaml\nnode_id: a\n```":                            "onced.yaml:1: the line belongs to Markdown",
		"tenant_max_keys: 1.000":                              "onced.yaml:1: the point in 1.000 can separate thousands",
		`tokens_file: "C:\Users\me"`:                          "onced.yaml:1: in double quotes, a backslash",
		`backup_dir: "b\new"`:                                 "onced.yaml:1: the path has a control character",
		"log-level: info":                                     "names have _ instead of -",
		"gateway: {routes: null}":                             "routes has no value",
		"gateway: {routes: [null]}":                           "an item has no value",
		"gateway: {retnetion: null}":                          `unknown setting "retnetion"`,
		"peers: [n1=a:1, null]":                               "expected a single value",
		"gateway: &g {routes: [*g]}":                          "onced.yaml",
		"peers: [" + strings.Repeat("a,", maxFileSize) + "a]": "larger than the limit",
	} {
		if _, err := loadFile(t, write(t, content)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.40q: got %.200v, want %q", content, err, want)
		}
	}
}

func TestSecretsAsPeopleSaveThem(t *testing.T) {
	saved.Each(t, "secret", testSecret+" # from the vault\n", func(t *testing.T, path string) {
		s := defaults(t)
		s.ClusterSecretFile = path
		if got, err := Load(s, none); err != nil || string(got.Secret.Value) != testSecret || string(got.GatewaySecret.Value) != testSecret {
			t.Errorf("got %q and %q, %v", got.Secret, got.GatewaySecret, err)
		}
	})
	const passphrase = "x9 #Kq7vLm2pZr8wYt4uHs6bNd"
	if got, err := ReadClusterSecrets(write(t, passphrase)); err != nil || string(got.Cluster[0].Value) != passphrase {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestCountIsDecimal(t *testing.T) {
	var c Count
	if err := c.UnmarshalText([]byte("010")); c != 10 || err != nil {
		t.Errorf("got %d, %v", c, err)
	}
}
