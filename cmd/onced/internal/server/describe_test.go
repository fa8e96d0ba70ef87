package server

import (
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/onced/onced/internal/metrics"
)

func TestPublicURL(t *testing.T) {
	for _, tc := range []struct {
		http, cluster, want string
		shared              bool // other machines see the address
	}{
		{"127.0.0.1:0", "127.0.0.1:8481", "http://127.0.0.1:", true},
		{"localhost:0", "10.0.0.1:8481", "http://localhost:", false},
		{"0.0.0.0:0", "10.0.0.1:8481", "http://10.0.0.1:", true},
		{":0", "n1.example:8481", "http://n1.example:", true},
		{"[::]:0", "[fd00::1]:8481", "http://[fd00::1]:", true},
	} {
		s := newServer(&fakeNode{}, nil)
		s.settings.HTTPAddr, s.settings.ClusterAdvertise = tc.http, tc.cluster
		if err := s.listen("127.0.0.1:0", "", ""); err != nil {
			t.Fatal(err)
		}
		defer s.closePorts()
		want := tc.want + s.url()[strings.LastIndexByte(s.url(), ':')+1:]
		if got := s.publicURL(); got != want {
			t.Errorf("http_addr %s, cluster_advertise %s: got %q, want %q", tc.http, tc.cluster, got, want)
		}
		s.metrics = metrics.New(metrics.Options{Registry: prometheus.NewRegistry()})
		s.serving.Store(true)
		if got := s.describe().API; (got == want) != tc.shared {
			t.Errorf("http_addr %s, cluster_advertise %s: described as %q", tc.http, tc.cluster, got)
		}
	}
}
