package intake

import (
	"context"
	"crypto/tls"
	"net"
	"testing"
	"time"

	"github.com/onced/onced/lab/testenv"
)

func TestIdleProcessIsNotPaused(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		start := time.Now()
		paused := DetectPauses(t.Context())
		time.Sleep(time.Minute)
		if paused(start) {
			t.Error("the detector reports a pause")
		}
	})
}

func TestPauseCoversEarlierRequestsAndBacklog(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		ctx, stopTimer := context.WithCancel(t.Context())
		paused := DetectPauses(ctx)
		stopTimer() // as in a frozen process
		before := time.Now()
		time.Sleep(time.Second)
		resumed := time.Now()
		for _, c := range []struct {
			name string
			read time.Time
			want bool
		}{
			{"before the timer has run", resumed, true},
			{"before the pause", before, true},
			{"from the backlog", resumed.Add(time.Second), true},
			{"later", resumed.Add(3 * time.Second), false},
		} {
			if got := paused(c.read); got != c.want {
				t.Errorf("a request that is read %s: got %t, want %t", c.name, got, c.want)
			}
		}
	})
}

func TestHangUpIsSeenBehindUnreadData(t *testing.T) {
	for name, hangUp := range map[string]func(client *net.TCPConn){
		"close":      func(client *net.TCPConn) { client.Close() },
		"half close": func(client *net.TCPConn) { client.CloseWrite() },
		"reset":      func(client *net.TCPConn) { client.SetLinger(0); client.Close() },
	} {
		t.Run(name, func(t *testing.T) {
			client, server := connect(t)
			secure := tls.Server(server, nil)
			if _, err := client.Write([]byte("unread")); err != nil {
				t.Fatal(err)
			}
			if HungUp(server) || HungUp(secure) {
				t.Fatal("a live connection counts as ended")
			}
			hangUp(client)
			for end := time.Now().Add(10 * time.Second); !HungUp(server) || !HungUp(secure); time.Sleep(time.Millisecond) {
				if time.Now().After(end) {
					t.Fatal("the connection counts as live")
				}
			}
		})
	}
}

// connect returns both ends of a TCP connection.
func connect(t *testing.T) (client, server *net.TCPConn) {
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if client, err = net.DialTCP("tcp", nil, l.Addr().(*net.TCPAddr)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	if server, err = l.AcceptTCP(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { server.Close() })
	return client, server
}
