package s3_test

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/onced/onced/internal/s3"
	"github.com/onced/onced/lab/s3test"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// setEnvironment replaces all credentials in the environment.
func setEnvironment(t *testing.T, id, secret, token string) {
	t.Setenv("AWS_ACCESS_KEY_ID", id)
	t.Setenv("AWS_SECRET_ACCESS_KEY", secret)
	t.Setenv("AWS_SESSION_TOKEN", token)
	t.Setenv("AWS_PROFILE", "")
}

func newClient(t *testing.T, c s3.Config) *s3.Client {
	t.Helper()
	if option, err := c.Check(); err != nil {
		t.Fatalf("%s: %v", option, err)
	}
	client, err := c.NewClient()
	must(t, err)
	return client
}

func upload(t *testing.T, client *s3.Client) error {
	return client.Explain(client.Upload(t.Context(), "o", strings.NewReader("x"), 1, func() {}))
}

// TestAddress verifies the host and the path of a request. All requests go to a local server.
func TestAddress(t *testing.T) {
	setEnvironment(t, "id", "secret", "")
	var got atomic.Value
	s3test.Redirect(t, func(w http.ResponseWriter, r *http.Request) {
		got.Store(r.Host + r.URL.Path)
		s3test.Sink(w, r)
	})
	for _, tc := range []struct{ endpoint, options, want string }{
		{"https://store.example", "path_style: false", "bkt.store.example/o"},
		{"http://store.example:9000", "path_style: false", "bkt.store.example:9000/o"},
		{"https://store.example", "path_style: true", "store.example/bkt/o"},
		{"http://minio:9000", "", "minio:9000/bkt/o"},
		{"http://minio:9000", "path_style: false", "minio:9000/bkt/o"},
		{"http://127.0.0.1:9000", "", "127.0.0.1:9000/bkt/o"},
		{"http://127.0.0.1:9000", "path_style: false", "127.0.0.1:9000/bkt/o"},
		{"http://[::1]:9000", "path_style: false", "[::1]:9000/bkt/o"},
		{"https://store.example", "path_style: false\nbucket: a.b", "store.example/a.b/o"},
		{"https://storage.googleapis.com", "", "bkt.storage.googleapis.com/o"},

		{"https://s3.eu-central-1.amazonaws.com", "", "bkt.s3.eu-central-1.amazonaws.com/o"},
		{"https://s3.eu-central-1.amazonaws.com", "region: eu-central-1\npath_style: true", "s3.eu-central-1.amazonaws.com/bkt/o"},
		{"https://s3.eu-central-1.amazonaws.com", "bucket: a.b", "s3.eu-central-1.amazonaws.com/a.b/o"},
		{"https://s3.dualstack.eu-central-1.amazonaws.com", "", "bkt.s3.dualstack.eu-central-1.amazonaws.com/o"},
		{"https://s3.dualstack.eu-central-1.amazonaws.com", "bucket: a.b", "s3.dualstack.eu-central-1.amazonaws.com/a.b/o"},
		{"https://s3-eu-west-1.amazonaws.com", "", "bkt.s3-eu-west-1.amazonaws.com/o"},
		{"https://s3-fips.us-east-2.amazonaws.com", "", "bkt.s3-fips.us-east-2.amazonaws.com/o"},
		{"https://s3.xx-new-1.amazonaws.com", "", "bkt.s3.xx-new-1.amazonaws.com/o"},
		// These endpoints are not for the bucket's region.
		{"https://s3.amazonaws.com", "", "bkt.s3.eu-west-1.amazonaws.com/o"},
		{"https://s3.us-east-1.amazonaws.com", "region: eu-west-1", "bkt.s3.eu-west-1.amazonaws.com/o"},
	} {
		c := s3.Config{Endpoint: tc.endpoint, Bucket: "bkt"}
		must(t, yaml.Unmarshal([]byte(tc.options), &c))
		if err := upload(t, newClient(t, c)); err != nil || got.Load() != tc.want {
			t.Errorf("%s with %q: got a request for %s and the error %v, want %s", tc.endpoint, tc.options, got.Load(), err, tc.want)
		}
	}
}

func TestUnknownVirtualHost(t *testing.T) {
	setEnvironment(t, "id", "secret", "")
	s3test.Dial(t, &http.Transport{DialContext: func(_ context.Context, _, addr string) (net.Conn, error) {
		host, _, _ := net.SplitHostPort(addr)
		return nil, &net.DNSError{Name: host, IsNotFound: true}
	}})
	for _, paths := range []bool{false, true} {
		c := s3.Config{Endpoint: "http://store.example:9000", Bucket: "bkt"}
		must(t, yaml.Unmarshal(fmt.Append(nil, "path_style: ", paths), &c))
		err := upload(t, newClient(t, c))
		if err == nil || strings.Contains(err.Error(), "set path_style: true") == paths {
			t.Errorf("path_style: %t: got the error %v", paths, err)
		}
	}
}
