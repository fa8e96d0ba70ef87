package server

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onced/onced/lab/testenv"
)

type closableConn struct {
	net.Conn
	closed bool
}

func (c *closableConn) Close() error {
	c.closed = true
	return nil
}

func TestConnectionLimit(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		l := newConnectionLimit(silentBytes, func() bool { return false })
		var busy, idle, third, fourth closableConn
		for _, c := range []*closableConn{&busy, &idle} {
			l.track(c, http.StateNew)
			l.track(c, http.StateActive)
		}
		l.track(&idle, http.StateIdle)
		start := time.Now()
		l.track(&third, http.StateNew)
		synctest.Wait()
		if busy.closed || !idle.closed || time.Since(start) != minSilence {
			t.Fatalf("after %s, busy is closed: %t, idle is closed: %t", time.Since(start), busy.closed, idle.closed)
		}

		l.track(&third, http.StateActive)
		time.AfterFunc(time.Minute, func() { l.track(&busy, http.StateClosed) })
		l.track(&fourth, http.StateNew)
		if busy.closed || third.closed || time.Since(start) < time.Minute {
			t.Fatal("a new connection has not waited for those with a request")
		}
	})
}

// TestConnectionLimitKeepsRequests verifies that net/http reports a connection of each protocol in the way that the limit expects.
func TestConnectionLimitKeepsRequests(t *testing.T) {
	for _, protocol := range []string{"HTTP/1.1", "h2", "h2c"} {
		t.Run(protocol, func(t *testing.T) {
			l := newConnectionLimit(silentBytes, func() bool { return false })
			counts := func() string {
				l.mu.Lock()
				defer l.mu.Unlock()
				return fmt.Sprintf("%d open, %d silent", len(l.open), l.silent.Len())
			}
			s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				io.WriteString(w, counts())
			}))
			closed := make(chan struct{})
			s.Config.ConnState = func(c net.Conn, state http.ConnState) {
				l.track(c, state)
				if state == http.StateClosed {
					close(closed)
				}
			}
			onlyH2C := new(http.Protocols)
			onlyH2C.SetUnencryptedHTTP2(true)
			if protocol == "h2c" {
				s.Config.Protocols = onlyH2C
				s.Start()
				s.Client().Transport.(*http.Transport).Protocols = onlyH2C
			} else {
				s.EnableHTTP2 = protocol == "h2"
				s.StartTLS()
			}
			defer s.Close()
			response, err := s.Client().Get(s.URL)
			if err != nil {
				t.Fatal(err)
			}
			during, _ := io.ReadAll(response.Body)
			s.CloseClientConnections()
			<-closed
			if string(during) != "1 open, 0 silent" || counts() != "0 open, 0 silent" {
				t.Errorf("during the request: %s; after the connection: %s", during, counts())
			}
		})
	}
}
