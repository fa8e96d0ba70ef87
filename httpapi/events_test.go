package httpapi

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/tokens"
	"github.com/onced/onced/lab/testenv"
)

// changing is a Cluster whose term grows with each call of Status.
type changing struct {
	fixed
	term    atomic.Uint64
	notices atomic.Pointer[[]admin.Notice]
}

func (c *changing) Status(context.Context) admin.ClusterStatus {
	status := admin.ClusterStatus{Term: c.term.Add(1)}
	if notices := c.notices.Load(); notices != nil {
		status.Notices = *notices
	}
	return status
}

// stream is a client of GET /v1/events.
type stream struct {
	t    *testing.T
	conn net.Conn
	body *bufio.Reader
}

func follow(t *testing.T, l *wires, token string) *stream {
	t.Helper()
	conn := l.dial()
	send(conn, "GET /v1/events HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer "+token+"\r\n\r\n")
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil || response.StatusCode != 200 || response.Header.Get("Content-Type") != "text/event-stream" {
		t.Fatalf("%v, %v", response, err)
	}
	return &stream{t, conn, bufio.NewReader(response.Body)}
}

// next returns the next event, such as "cluster 3" for a cluster in term 3, or the error that ended the stream.
func (s *stream) next() string {
	var lines [3]string
	for i := range lines {
		line, err := s.body.ReadString('\n')
		if err != nil {
			return err.Error()
		}
		lines[i] = strings.TrimSuffix(line, "\n")
	}
	event, named := strings.CutPrefix(lines[0], "event: ")
	data, filled := strings.CutPrefix(lines[1], "data: ")
	if !named || !filled || lines[2] != "" {
		s.t.Fatalf("got %q", lines)
	}
	if _, rest, ok := strings.Cut(data, `"term":`); ok {
		data = rest[:strings.IndexByte(rest, ',')]
	}
	return event + " " + data
}

func (s *stream) want(events ...string) {
	s.t.Helper()
	for _, want := range events {
		if got := s.next(); got != want {
			s.t.Fatalf("got the event %s, want %s", got, want)
		}
	}
}

// TestEvents verifies that all clients get the same events from one poller, which runs only while there are clients, and
// that only some roles get the notices.
func TestEvents(t *testing.T) {
	ring := &keyring{t: t}
	client, operator := ring.add("acme", tokens.RoleClient, ""), ring.add("acme", tokens.RoleOperator, "")
	cfg, cluster := secured(ring, &scripted{}, false), &changing{}
	cfg.Cluster = cluster
	serve(t, cfg, func(t *testing.T, l *wires) {
		const none, one = `notices {"notices":[]}`, `notices {"notices":[{"at":"1970-01-01T00:00:00.001Z","node":"n1","level":"warn","text":"so","times":2}]}`
		first := follow(t, l, operator)
		first.want("cluster 1", none)
		start := time.Now()
		second := follow(t, l, client)
		second.want("cluster 1", "cluster 2")
		first.want("cluster 2")
		cluster.notices.Store(&[]admin.Notice{{At: 1, Node: "n1", Level: "warn", Text: "so", Times: 2}})
		first.want("cluster 3", one, "cluster 4")
		second.want("cluster 3", "cluster 4")
		_ = second.conn.Close()
		for term := 5; term <= 1000; term++ { // longer than the timeouts of other calls
			first.want(fmt.Sprint("cluster ", term))
		}
		if took := time.Since(start); took != 999*time.Second {
			t.Errorf("1000 events took %s", took)
		}
		_ = first.conn.Close()
		time.Sleep(time.Minute)
		polls := cluster.term.Load()
		if polls > 1001 {
			t.Errorf("the cluster was polled %d times, although nobody follows it", polls)
		}
		last := follow(t, l, operator)
		last.want(fmt.Sprint("cluster ", polls+1), one)
		_ = last.conn.Close()
	})
}

// TestSlowStream verifies that a client that does not read does not delay others, and is disconnected.
func TestSlowStream(t *testing.T) {
	cfg := config(&scripted{})
	cfg.Cluster = &changing{}
	serve(t, cfg, func(t *testing.T, l *wires) {
		slow, fast := follow(t, l, ""), follow(t, l, "")
		fast.want("cluster 1", `notices {"notices":[]}`)
		for term := 2; term <= 20; term++ {
			fast.want(fmt.Sprint("cluster ", term))
		}
		if _, err := io.Copy(io.Discard, slow.body); err == nil || err == io.EOF {
			t.Errorf("the slow stream ended with %v", err)
		}
		_ = fast.conn.Close()
	})
}

// TestRevokedStream verifies that a stream ends when its token is revoked.
func TestRevokedStream(t *testing.T) {
	ring := &keyring{t: t}
	revoked, valid := ring.add("acme", tokens.RoleClient, ""), ring.add("acme", tokens.RoleClient, "")
	cfg := secured(ring, &scripted{}, false)
	cfg.Cluster = &changing{}
	serve(t, cfg, func(t *testing.T, l *wires) {
		first, second := follow(t, l, revoked), follow(t, l, valid)
		first.want("cluster 1")
		ring.lines = ring.lines[1:]
		cfg.Authenticator.(*TokenAuth).Use(ring.table())
		first.want("EOF")
		second.want("cluster 1", "cluster 2", "cluster 3")
		_ = second.conn.Close()
	})
}

// TestStreamsEndAtShutdown verifies that streams do not delay the shutdown of a server.
func TestStreamsEndAtShutdown(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		l := &wires{conns: make(chan net.Conn), closed: make(chan struct{})}
		cfg := config(&scripted{})
		cfg.Cluster = &changing{}
		server := NewServer(ServerConfig{Handler: New(cfg)})
		go func() { _ = server.Serve(l) }()
		s := follow(t, l, "")
		s.want("cluster 1", `notices {"notices":[]}`)
		start := time.Now()
		done := make(chan error)
		go func() { done <- server.Shutdown(t.Context()) }()
		s.want("EOF")
		if err := <-done; err != nil || time.Since(start) >= eventInterval {
			t.Errorf("%v after %s", err, time.Since(start))
		}
	})
}

func TestTooManyStreams(t *testing.T) {
	a := &api{Config: config(&scripted{}).withDefaults()}
	a.source.clients = maxStreams
	w := httptest.NewRecorder()
	a.handler().ServeHTTP(w, httptest.NewRequest("GET", "/v1/events", nil))
	checkProblem(t, w, 503, onced.CodeUnavailable, "500 clients")
}
