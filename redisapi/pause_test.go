package redisapi

import (
	"bufio"
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/intake"
	"github.com/onced/onced/internal/redistable"
)

const releaseScript = `if redis.call("get", KEYS[1]) == ARGV[1] then return redis.call("del", KEYS[1]) else return 0 end`

func always(time.Time) bool { return true }
func never(time.Time) bool  { return false }

// backlog is a connection that the server does not serve until the test says so.
type backlog struct {
	*testClient
	tcp      *net.TCPConn // the client's end
	accepted net.Conn
	server   *Server
	other    *testClient // of another server with the same table
}

// newBacklog returns a connection to a server with the given pauses. In its table, the key k has a result for a day.
func newBacklog(t *testing.T, paused intake.PauseDetector) *backlog {
	values := newKeeper()
	_, addr := start(t, Config{Values: values})
	b := &backlog{server: NewServer(Config{Values: values}), other: dial(t, "tcp", addr)}
	t.Cleanup(b.server.cancel)
	b.server.paused = paused
	b.other.expect("+OK\n", "SET", "k", "result", "EX", "86400")

	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	b.testClient = dial(t, "tcp", l.Addr().String())
	b.tcp = b.Conn.(*net.TCPConn)
	if b.accepted, err = l.Accept(); err != nil {
		t.Fatal(err)
	}
	return b
}

// useTLS performs a handshake. Afterward, the server reads each of the client's writes on its own.
func (b *backlog) useTLS() {
	certified := httptest.NewTLSServer(nil)
	certified.Close()
	server, client := tls.Server(b.accepted, certified.TLS), tls.Client(b.tcp, &tls.Config{InsecureSkipVerify: true})
	go server.Handshake()
	if err := client.Handshake(); err != nil {
		b.t.Fatal(err)
	}
	b.accepted, b.testClient = server, &testClient{b.t, client, bufio.NewReader(client)}
}

// hangUp calls end, and waits until the server's kernel knows.
func (b *backlog) hangUp(end func() error) {
	end()
	for limit := time.Now().Add(10 * time.Second); !intake.HungUp(b.accepted); time.Sleep(time.Millisecond) {
		if time.Now().After(limit) {
			b.t.Error("the connection does not end")
			return
		}
	}
}

// serve returns when the connection has ended.
func (b *backlog) serve() { newConn(b.server, b.accepted).serve() }

// wantLife verifies that k expires in about the given number of seconds. -1 means never, and -2 that it is missing.
func (b *backlog) wantLife(want int64) {
	b.t.Helper()
	got, _ := parseInt([]byte(strings.Trim(b.other.do("TTL", "k"), ":\r\n")))
	if got != want && (want < 0 || got > want || got < want-60) {
		b.t.Errorf("the TTL is %d, want %d", got, want)
	}
}

func TestAbandonedWrites(t *testing.T) {
	const unchanged, endless, missing = 86400, -1, -2
	for _, c := range []struct {
		command            []string
		afterPause, normal int64 // the TTL
	}{
		{[]string{"DEL", "k"}, unchanged, missing},
		{[]string{"UNLINK", "x", "k"}, unchanged, missing},
		{[]string{"GETDEL", "k"}, unchanged, missing},
		{[]string{"EXPIRE", "k", "0"}, unchanged, missing},
		{[]string{"EXPIRE", "k", "100", "LT"}, unchanged, 100},
		{[]string{"PEXPIRE", "k", "100000"}, unchanged, 100},
		{[]string{"SET", "k", "old", "PXAT", "1"}, unchanged, missing},
		{[]string{"EXPIRE", "k", "100000"}, 100000, 100000},
		{[]string{"PERSIST", "k"}, endless, endless},
		{[]string{"SET", "k", "new", "EX", "100"}, 100, 100},
		{[]string{"EVAL", releaseScript, "1", "k", "result"}, missing, missing},
	} {
		t.Run(strings.Join(c.command, " "), func(t *testing.T) {
			for _, paused := range []bool{true, false} {
				b := newBacklog(t, func(time.Time) bool { return paused })
				b.send(encode(c.command...))
				b.hangUp(b.Close)
				b.serve()
				if paused {
					b.wantLife(c.afterPause)
				} else {
					b.wantLife(c.normal)
				}
			}
		})
	}
}

// TestAbandonedLockStillExpires sends the older way to take a lock, whose expiration must reach the lock, but no result.
func TestAbandonedLockStillExpires(t *testing.T) {
	for _, hasResult := range []bool{false, true} {
		b, want := newBacklog(t, always), int64(86400)
		if !hasResult {
			b.other.expect(":1\n", "DEL", "k")
			want = 300
		}
		b.send(encode("SETNX", "k", "running") + encode("EXPIRE", "k", "300"))
		b.hangUp(b.Close)
		b.serve()
		b.wantLife(want)
	}
}

// TestAbandonedExpireReachesItsLock waits for the reply to SETNX, so that the pause comes between the two commands.
func TestAbandonedExpireReachesItsLock(t *testing.T) {
	for _, c := range []struct {
		name  string
		then  string   // the rest of the abandoned pipeline
		retry []string // what another client does during the pause
		want  int64
	}{
		{"its lock", "", []string{"PING"}, 300},
		{"its lock with an earlier expiration", "", []string{"EXPIRE", "k", "30"}, 300},
		{"a result", "", []string{"SET", "k", "result", "EX", "86400"}, 86400},
		{"a result that looks like the lock", "", []string{"SET", "k", "running", "EX", "86400"}, 86400},
		{"a result without an expiration", "", []string{"SET", "k", "result"}, -1},
		{"before a longer expiration", "EXPIRE k 86400\r\n", []string{"PING"}, 86400},
		{"before PERSIST", "PERSIST k\r\n", []string{"PING"}, -1},
		{"before the same value", "SET k running\r\n", []string{"PING"}, -1},
		{"before a refused lock", "SET a running NX\r\n", []string{"PING"}, 300},
	} {
		t.Run(c.name, func(t *testing.T) {
			var frozen sync.Mutex
			b := newBacklog(t, func(time.Time) bool {
				frozen.Lock()
				defer frozen.Unlock()
				return true
			})
			b.other.expect(":1\n", "DEL", "k")
			b.server.Values = overloadedValues{b.server.Values}
			served := make(chan struct{})
			go func() { b.serve(); close(served) }()
			b.expect(":1\n", "SETNX", "k", "running")
			b.expect(":1\n", "SETNX", "of another request", "running")
			frozen.Lock()
			b.send("EXPIRE k 300\r\n" + c.then)
			b.hangUp(b.Close)
			b.other.do(c.retry...)
			frozen.Unlock()
			<-served
			b.wantLife(c.want)
		})
	}
}

func TestAbandonedPipelineKeepsItsResults(t *testing.T) {
	for _, secure := range []bool{false, true} {
		b := newBacklog(t, always)
		if secure {
			b.useTLS() // The replies to the first commands then fail.
		}
		for _, command := range []string{"SET a 1", "SET b 1", "SET c 1", "DEL k", "SET d 1", "GETDEL k", "SET e 1"} {
			b.send(command + "\r\n")
		}
		b.hangUp(b.tcp.Close)
		b.serve()
		b.other.expect(":6\n", "EXISTS", "a", "b", "c", "d", "e", "k")
	}
}

func TestHalfClosedConnectionGetsOnlyTrueReplies(t *testing.T) {
	for want, paused := range map[string]intake.PauseDetector{":1\r\n:1\r\n": never, ":1\r\n": always} {
		b := newBacklog(t, paused)
		b.useTLS()
		b.send("EXISTS k\r\n")
		b.send("DEL k\r\n")
		b.hangUp(b.tcp.CloseWrite)
		b.serve()
		if got, err := io.ReadAll(b.r); string(got) != want {
			t.Errorf("got %q and %v, want %q", got, err, want)
		}
	}
}

func TestPauseLeavesLiveConnectionAlone(t *testing.T) {
	b := newBacklog(t, always)
	go b.serve()
	b.expect(":1\n", "DEL", "k")
	b.expect(":0\n", "EXISTS", "k")
}

// firstWrite calls a function before the first write, which fails if that returns an error.
type firstWrite struct {
	redistable.Values
	do func(ctx context.Context) error
}

func (v *firstWrite) WriteValues(ctx context.Context, r redistable.WriteValuesRequest) ([]redistable.ValueResult, error) {
	if do := v.do; do != nil {
		v.do = nil
		if err := do(ctx); err != nil {
			return nil, err
		}
	}
	return v.Values.WriteValues(ctx, r)
}

// pauses is a detector without time for a backlog.
type pauses struct{ last atomic.Pointer[time.Time] }

func (p *pauses) add() { p.last.Store(new(time.Now())) }

func (p *pauses) detect(read time.Time) bool {
	last := p.last.Load()
	return last != nil && !read.After(*last)
}

func TestPauseInterruptsDelete(t *testing.T) {
	var p pauses
	b := newBacklog(t, p.detect)
	b.server.Values = &firstWrite{b.server.Values, func(ctx context.Context) error {
		b.hangUp(b.Close)
		p.add()
		select {
		case <-ctx.Done():
			return onced.Problemf(onced.CodeOutcomeUnknown, "%v", ctx.Err())
		case <-time.After(10 * time.Second): // The node repeats the write with the next leader.
			return nil
		}
	}}
	b.send("DEL k\r\nSET a 1\r\n")
	b.serve()
	b.other.expect(":2\n", "EXISTS", "a", "k")
}

func TestAbandonedResultIsRepeated(t *testing.T) {
	for _, pipeline := range []string{"SET a 1\r\n", "DEL k\r\nSET a 1\r\n"} {
		for _, code := range []onced.Code{onced.CodeUnavailable, onced.CodeOutcomeUnknown} {
			b := newBacklog(t, always)
			b.server.Values = &firstWrite{b.server.Values, func(context.Context) error {
				return onced.Problemf(code, "this node is no longer the leader")
			}}
			b.send(pipeline)
			b.hangUp(b.Close)
			b.serve()
			b.other.expect(":2\n", "EXISTS", "a", "k")
		}
	}
}

func TestAbandonedLockIsStillRefused(t *testing.T) {
	b := newBacklog(t, always)
	b.server.Values = overloadedValues{b.server.Values}
	b.send("SET a running NX\r\nDEL k\r\nSET result done\r\n")
	b.hangUp(b.Close)
	start := time.Now()
	b.serve()
	if time.Since(start) >= abandonedTimeout {
		t.Error("the result has waited for the lock")
	}
	b.other.expect(":2\n", "EXISTS", "a", "k", "result")
}

func TestDeleteBehindSlowWriteIsDropped(t *testing.T) {
	var p pauses
	b := newBacklog(t, p.detect)
	b.server.Values = &firstWrite{b.server.Values, func(context.Context) error {
		p.add()
		return nil
	}}
	b.useTLS()
	b.send("SET a 1\r\n")
	b.send("DEL k\r\n")
	b.hangUp(b.Close)
	b.serve()
	b.other.expect(":2\n", "EXISTS", "a", "k")
}

func TestEarlierPauseLeavesLastDeleteAlone(t *testing.T) {
	var p pauses
	b := newBacklog(t, p.detect)
	b.server.Values = &firstWrite{b.server.Values, func(context.Context) error {
		p.add()
		return nil
	}}
	b.accepted = &lateRead{TCPConn: b.accepted.(*net.TCPConn), second: func() {
		b.send("DEL k\r\n")
		b.hangUp(b.Close)
	}}
	b.send("SET a 1\r\n")
	b.serve()
	b.other.expect(":0\n", "EXISTS", "k")
}

// lateRead calls a function while the second read waits.
type lateRead struct {
	*net.TCPConn
	reads  int
	second func()
}

func (c *lateRead) Read(p []byte) (int, error) {
	if c.reads++; c.reads == 2 {
		c.second()
	}
	return c.TCPConn.Read(p)
}
