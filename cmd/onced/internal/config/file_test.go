package config

import (
	"strings"
	"testing"
)

// TestGatewayErrorsHaveLines breaks one line of a valid gateway block at a time.
func TestGatewayErrorsHaveLines(t *testing.T) {
	const valid = `gateway:
  addr: 127.0.0.1:9999
  upstream: http://127.0.0.1:3000
  account: header:X-Account
  detect_window: 1m
  max_body_memory: 1GiB
  header_timeout: 10s
  body_timeout: 10s
  min_body_rate: 16KiB
  blobs:
    dir: /nowhere
    max_blob: 1GiB
    timeout: 30s
  routes:
    # a comment
    - match: POST /charge
      lease: 30s
      fingerprint:
        body: auto
        headers:
          - X-One
          - X-Two
        ignore_fields: [/a]
      store:
        - 2xx
        - 3xx
        - 4xx
      retention_by_status:
        404: 10s
        4xx: 20s
    - match: POST /refund
      key: required
      reuse_connections: false
      max_concurrent: 10
`
	s := defaults(t)
	s.Config = write(t, valid)
	if _, err := Load(s, none); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ old, new, want string }{
		{"upstream: http://127.0.0.1:3000", "upstream: ftp://x", ":3: gateway: upstream: "},
		{"upstream: http://127.0.0.1:3000", "upstream: http://localhost:9999", ":3: gateway: upstream: 127.0.0.1:9999 is the gateway's own address"},
		{"account: header:X-Account", "account: everyone", ":4: gateway: account: "},
		{"  account: header:X-Account\n", "", ":1: gateway: account: required"},
		{"detect_window: 1m", "detect_window: 2h", ":5: gateway: detect_window: "},
		{"max_body_memory: 1GiB", "max_body_memory: 1KiB", ":6: gateway: max_body_memory: 1024 bytes are less than max_request of routes[0]"},
		{"header_timeout: 10s", "header_timeout: 0s", ":7: gateway: header_timeout: "},
		{"body_timeout: 10s", "body_timeout: soon", ":8: gateway: body_timeout: "},
		{"min_body_rate: 16KiB", "min_body_rate: 0", ":9: gateway: min_body_rate: "},
		{"    dir: /nowhere\n", "", ":10: gateway: blobs: expected either dir or s3"},
		{"    dir: /nowhere\n", "    s3:\n      endpoint: nowhere\n", ":12: gateway: blobs: s3: endpoint: "},
		{"    dir: /nowhere\n", "    s3: {endpoint: 'https://h', bucket: B}\n", ":11: gateway: blobs: s3: bucket: "},
		{"    dir: /nowhere\n", "    s3: {endpoint: 'https://h', bucket: bbb, prefix: a}\n", ":11: gateway: blobs: s3: prefix: "},
		{"    dir: /nowhere\n", "    s3: {endpoint: 'https://h', bucket: bbb, secret_key_file: s}\n", ":11: gateway: blobs: s3: access_key_file: required"},
		{"max_blob: 1GiB", "max_blob: 1G", ":12: gateway: blobs: max_blob: "},
		{"timeout: 30s", "timeout: 0s", ":13: gateway: blobs: timeout: "},
		{"match: POST /charge", "match: GET /charge", ":16: gateway: routes[0] (GET /charge): match: "},
		{"lease: 30s", "lease: 30", ":17: gateway: routes[0] (POST /charge): lease: "},
		{"lease: 30s", "leese: 30s", `:17: unknown setting "leese"`},
		{"lease: 30s", "wait: 61s", ":17: gateway: routes[0] (POST /charge): wait: "},
		{"lease: 30s", "lease: [30s]", ":17: expected a single value, got a list"},
		{"lease: 30s", "key: off", ":24: gateway: routes[0] (POST /charge): store: the option has no effect with key: off"},
		{"lease: 30s", "max_concurrent: 0", ":17: gateway: routes[0] (POST /charge): max_concurrent: "},
		{"lease: 30s", "keep_headers: X", `:17: expected a list, got "X"`},
		{"body: auto", "body: some", ":19: gateway: routes[0] (POST /charge): fingerprint: body "},
		{"body: auto", "bodies: auto", `:19: unknown setting "bodies"`},
		{"- X-Two", "- X Two", ":22: gateway: routes[0] (POST /charge): fingerprint: headers: "},
		{"- X-Two", "- {a: b}", ":22: expected a single value, got a block of settings"},
		{"ignore_fields: [/a]", "ignore_fields: [a]", ":23: gateway: routes[0] (POST /charge): fingerprint: ignore_fields"},
		{"- 4xx", "- 600", `:27: gateway: routes[0] (POST /charge): store: invalid status "600"`},
		{"404: 10s", "404: 1ms", ":29: gateway: routes[0] (POST /charge): retention_by_status: 404: "},
		{"404: 10s", "503: 10s", ":29: gateway: routes[0] (POST /charge): retention_by_status: the route never stores 503"},
		{"4xx: 20s", "9xx: 20s", `:30: gateway: routes[0] (POST /charge): retention_by_status: invalid status "9xx"`},
		{"4xx: 20s", "4xx: [20s]", ":30: expected a single value, got a list"},
		{"match: POST /refund", "match: POST /Charge", ":31: gateway: routes[1] (POST /Charge): match: routes[0] (POST /charge) matches all requests of this route"},
		{"key: required", "key: perhaps", ":32: gateway: routes[1] (POST /refund): key: "},
		{"reuse_connections: false", "reuse_connections: perhaps", `:33: expected true or false, got "perhaps"`},
		{"    - match: POST /refund\n      key: required\n      reuse_connections: false\n      max_concurrent: 10\n", "    - POST /refund\n", ":31: expected a block of settings"},
	} {
		if strings.Count(valid, c.old) != 1 && !strings.HasPrefix(c.old, "lease") && !strings.HasPrefix(c.old, "timeout") {
			t.Errorf("%q occurs %d times in the block", c.old, strings.Count(valid, c.old))
		}
		text := strings.Replace(valid, "    "+c.old, "    "+c.new, 1)
		if text == valid {
			text = strings.Replace(valid, c.old, c.new, 1)
		}
		s := defaults(t)
		s.Config = write(t, text)
		_, err := Load(s, none)
		wantLine(t, err, "onced.yaml"+c.want)
	}
}

func TestEmptyGatewayBlock(t *testing.T) {
	s := defaults(t)
	s.Config = write(t, "node_id: n1\ngateway:\n  {}\n")
	_, err := Load(s, none)
	wantLine(t, err, "onced.yaml:2: gateway: upstream: ")
	s.Config = write(t, "node_id: n1\ngateway: POST /charge\n")
	_, err = Load(s, none)
	wantLine(t, err, "onced.yaml:2: expected a block of settings")
}

// TestAnchors lets routes share settings. A route's own settings override merged ones, wherever the merge is.
func TestAnchors(t *testing.T) {
	const text = `gateway:
  upstream: http://127.0.0.1:3000
  account: single
  routes:
    - &common
      match: POST /charge
      lease: 45s
      store: &kept [2xx]
    - <<: *common
      match: POST /refund
      store: *kept
`
	s := defaults(t)
	mergedLast := strings.Replace(text, "    - <<: *common\n      match: POST /refund\n", "    - match: POST /refund\n      <<: *common\n", 1)
	for _, text := range []string{text, mergedLast} {
		s.Config = write(t, text)
		got, err := Load(s, none)
		if err != nil {
			t.Fatal(err)
		}
		if r := got.Gateway.Routes[1]; r.Match != "POST /refund" || r.Lease != "45s" || len(r.Store) != 1 {
			t.Errorf("the second route is %+v", r)
		}
	}
	s.Config = write(t, strings.Replace(text, "lease: 45s", "lease: 45s\n      lease: 46s", 1))
	_, err := Load(s, none)
	wantLine(t, err, "onced.yaml:8: ")
	s.Config = write(t, strings.Replace(text, "lease: 45s", "leese: 45s", 1))
	_, err = Load(s, none)
	wantLine(t, err, `onced.yaml:7: unknown setting "leese"`)
	s.Config = write(t, strings.Replace(text, "POST /refund", "GET /refund", 1))
	_, err = Load(s, none)
	wantLine(t, err, "onced.yaml:10: gateway: routes[1] (GET /refund): match: ")
}
