package server

import (
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"syscall"
	"testing"
	"time"
)

func TestWhoIsALoadBalancer(t *testing.T) {
	const goAgent = "Go-http-client/1.1"
	for _, c := range []struct {
		name, agent, encoding string
		http10                bool
		millis                []int // of the checks
		want                  bool
	}{
		{name: "HAProxy", http10: true, millis: []int{0}, want: true},
		{name: "Envoy with jitter", agent: "Envoy/HC", millis: []int{0, 5300, 9100}, want: true},
		{name: "Traefik", agent: goAgent, encoding: "gzip", millis: []int{0, 30000, 60010}, want: true},
		{name: "curl once", agent: "curl/8", millis: []int{0}},
		{name: "curl now and then", agent: "curl/8", millis: []int{0, 90000}},
		{name: "a script that polls", agent: goAgent, encoding: "gzip", millis: []int{0, 20, 40, 60}},
		{name: "a search for the leader", millis: []int{0, 1000, 3000, 7000}},
		{name: "status --ready in a container", agent: goAgent, millis: []int{0, 5000, 10000, 15000}},
	} {
		r := httptest.NewRequest(http.MethodGet, "/readyz", nil)
		r.Header.Set("User-Agent", c.agent)
		r.Header.Set("Accept-Encoding", c.encoding)
		if c.http10 {
			r.ProtoMinor = 0
		}
		var checks healthChecks
		var now time.Time
		start := time.Now()
		for _, ms := range c.millis {
			now = start.Add(time.Duration(ms) * time.Millisecond)
			checks.record(r, now)
		}
		if got := checks.watched(now.Add(checkMemory)); got != c.want {
			t.Errorf("%s: got %t, want %t", c.name, got, c.want)
		}
		if checks.watched(now.Add(checkMemory + 1)) {
			t.Errorf("%s is never forgotten", c.name)
		}
	}
}

// exhaustedListener is the listener of a process that has no file descriptors left.
type exhaustedListener struct{ net.Listener }

func (exhaustedListener) Accept() (net.Conn, error) {
	return nil, &net.OpError{Op: "accept", Net: "tcp", Err: os.NewSyscallError("accept4", syscall.EMFILE)}
}

func TestAcceptErrorIsLoggedOnce(t *testing.T) {
	var log logBuffer
	l := &loggedListener{Listener: exhaustedListener{}, log: slog.New(slog.NewTextHandler(&log, nil))}
	_, err := l.Accept()
	if _, ok := err.(net.Error); !ok || !log.contains("ulimit -n") { // http.Server retries only a net.Error.
		t.Errorf("got error %v and the log\n%s", err, &log.text)
	}
	log.text.Reset()
	if l.Accept(); log.text.Len() > 0 {
		t.Errorf("the retry is logged too: %s", &log.text)
	}
}
