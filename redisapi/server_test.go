package redisapi

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/internal/redistable"
	"github.com/onced/onced/lab/certtest"
	"github.com/onced/onced/lab/testenv"
)

// recorder records the requests to an redistable.Values. It can delay writes or let them fail.
type recorder struct {
	redistable.Values
	before func(redistable.WriteValuesRequest) error // can be nil

	mu     sync.Mutex
	writes []int // the number of writes in each request
	reads  []int // the number of keys in each request
	last   redistable.ValueWrite
}

func (r *recorder) WriteValues(ctx context.Context, w redistable.WriteValuesRequest) ([]redistable.ValueResult, error) {
	r.mu.Lock()
	r.writes = append(r.writes, len(w.Writes))
	r.last = w.Writes[len(w.Writes)-1]
	r.mu.Unlock()
	if r.before != nil {
		if err := r.before(w); err != nil {
			return nil, err
		}
	}
	return r.Values.WriteValues(ctx, w)
}

func (r *recorder) ReadValues(ctx context.Context, v redistable.ReadValuesRequest) (redistable.ReadValuesResult, error) {
	r.mu.Lock()
	r.reads = append(r.reads, len(v.Keys))
	r.mu.Unlock()
	return r.Values.ReadValues(ctx, v)
}

func (r *recorder) requests() (writes, reads []int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.writes, r.reads
}

// TestPipeline verifies that consecutive commands of a kind run as one request, and that the replies stay in order.
func TestPipeline(t *testing.T) {
	values := &recorder{Values: newKeeper()}
	_, addr := start(t, Config{Values: values})
	c := dial(t, "tcp", addr)
	c.expectPipeline(
		"SET a 1", "+OK",
		"SETNX a 2", ":0",
		"DEL a b a", ":1",
		"SET b 2", "+OK",
		"GET b", "$1|2",
		"MGET a b", "*2|$-1|$1|2",
		"TTL b", ":-1", // needs no data
		"SET b 3", "+OK",
		"PING", "+PONG",
		"SET b 4 GET", "$1|3", // ends a request
		"SET b 5", "+OK",
		"SET b", "-ERR wrong number of arguments for 'set' command",
		"DEL b", ":1",
	)
	writes, reads := values.requests()
	if want := []int{6, 1, 1, 1, 1}; !slices.Equal(writes, want) {
		t.Errorf("requests with %d writes, want %d", writes, want)
	}
	if want := []int{3, 1}; !slices.Equal(reads, want) {
		t.Errorf("requests with %d keys, want %d", reads, want)
	}
}

// TestBatchLimits verifies that the requests for a long pipeline have a limited size.
func TestBatchLimits(t *testing.T) {
	values := &recorder{Values: newKeeper()}
	_, addr := start(t, Config{Values: values})
	c := dial(t, "tcp", addr)
	for _, many := range []string{"DEL", "EXISTS"} {
		keys := make([]string, redistable.MaxValueWrites)
		c.send(encode(append([]string{many}, keys...)...) + encode(many, "k"))
		c.reply()
		c.reply()
	}
	writes, reads := values.requests()
	if want := []int{redistable.MaxValueWrites, 1}; !slices.Equal(writes, want) || !slices.Equal(reads, want) {
		t.Errorf("requests with %d writes and %d keys, want %d", writes, reads, want)
	}
}

// TestTransaction verifies that no part of a transaction takes effect.
func TestTransaction(t *testing.T) {
	_, addr := start(t, Config{})
	c := dial(t, "tcp", addr)
	const multi = "-UNSUPPORTED unknown command 'MULTI'. " + purpose
	const refused = "-UNSUPPORTED transactions are not supported. The command follows MULTI, and was not run"
	const aborted = "-EXECABORT Transactions are not supported. No command was run"
	c.expectPipeline(
		"MULTI", multi,
		"SET k 1", refused,
		"EXEC", aborted,
		"GET k", "$-1",
		"EXEC", "-UNSUPPORTED unknown command 'EXEC'. "+purpose,
	)

	// The connection stays open for the rest. On a new connection, the client would send it without MULTI.
	c.expectPipeline("MULTI", multi)
	c.expectPipeline("SET k "+strings.Repeat("x", 3*inputBufferBytes), refused, "SET k 1", refused)
	c.expectPipeline("DISCARD", aborted, "GET k", "$-1")
}

// TestUnavailable verifies that a client gets an error only if its command has had no effect.
func TestUnavailable(t *testing.T) {
	keeper := newKeeper()
	var failure error
	_, addr := start(t, Config{Values: &recorder{Values: keeper, before: func(r redistable.WriteValuesRequest) error {
		if r.Writes[0].Key == "unknown" {
			return failure
		}
		return nil
	}}})
	c := dial(t, "tcp", addr)
	keeper.SetDown("no leader")
	const unavailable = "-TRYAGAIN no leader"
	c.expectPipeline("SET a 1", unavailable, "SET b 1", unavailable, "GET a", unavailable, "PING", "+PONG")
	keeper.SetDown("")

	failure = onced.Problemf(onced.CodeOutcomeUnknown, "the leader has changed")
	c.send(encode("SET", "a", "1") + encode("GET", "a") + encode("SET", "unknown", "1") + encode("PING") + encode("GET", "a"))
	if got := c.reply() + c.reply(); got != "+OK\r\n$1\r\n1\r\n" {
		t.Errorf("got %q", got)
	}
	c.expectClosed()
}

// TestQuota verifies that a full quota only refuses new keys.
func TestQuota(t *testing.T) {
	_, addr := start(t, Config{MaxKeys: 1})
	c := dial(t, "tcp", addr)
	const full = "-OOM the tenant has reached its quota of 1 keys"
	c.expectPipeline(
		"SET a 1", "+OK", "SET b 1", full, "SET b 1 GET", full, "SETNX b 1", full, "SETNX a 2", ":0", "SET a 2", "+OK",
		"DEL a", ":1", "SET b 1", "+OK",
	)
}

// TestInFlight verifies that the value of an operation in progress has a lease.
func TestInFlight(t *testing.T) {
	values := &recorder{Values: newKeeper()}
	_, addr := start(t, Config{Values: values, InFlight: InFlight{Value: "running", Lease: time.Minute}})
	c := dial(t, "tcp", addr)
	for value, want := range map[string]int64{"running": 60_000, "done": 0} {
		c.expect("+OK\n", "SET", "k", value)
		values.mu.Lock()
		if got := values.last.LeaseMs; got != want {
			t.Errorf("%s: the lease is %d ms, want %d", value, got, want)
		}
		values.mu.Unlock()
	}
}

// TestExpiration verifies when values expire.
func TestExpiration(t *testing.T) {
	var now atomic.Int64
	now.Store(1_000_000)
	_, addr := start(t, Config{Values: fsmtest.NewKeeper(func() onced.Instant { return onced.Instant(now.Load()) })})
	c := dial(t, "tcp", addr)
	c.expectPipeline("SET a 1 PX 2600", "+OK", "SETEX b 2 1", "+OK", "SET c 1 EXAT 1002", "+OK")
	c.expectPipeline("TTL a", ":3", "PTTL a", ":2600", "PTTL c", ":2000")
	now.Add(1999)
	c.expectPipeline("EXISTS a b c", ":3", "TTL a", ":1", "TTL b", ":0", "PTTL b", ":1")
	now.Add(1)
	c.expectPipeline("EXISTS a b c", ":1", "GET b", "$-1", "SETNX b 2", ":1", "TTL c", ":-2", "PERSIST a", ":1")
	now.Add(1000)
	c.expectPipeline("GET a", "$1|1", "PTTL a", ":-1")
}

// TestShutdown verifies that the commands that have arrived get their replies.
func TestShutdown(t *testing.T) {
	arrived, finish := make(chan bool), make(chan bool)
	server, addr := start(t, Config{Values: &recorder{Values: newKeeper(), before: func(redistable.WriteValuesRequest) error {
		arrived <- true
		<-finish
		return nil
	}}})
	idle, busy := dial(t, "tcp", addr), dial(t, "tcp", addr)
	idle.expect("+PONG\n", "PING")
	busy.send(encode("SET", "a", "1") + encode("GET", "a"))
	<-arrived
	stopped := make(chan error)
	go func() { stopped <- server.Shutdown(context.Background()) }()
	idle.expectClosed()
	idle.Close()
	close(finish)
	if got := busy.reply() + busy.reply(); got != "+OK\r\n$1\r\n1\r\n" {
		t.Errorf("got %q", got)
	}
	busy.expectClosed()
	busy.Close()
	if err := <-stopped; err != nil {
		t.Error(err)
	}
	if _, err := net.Dial("tcp", addr); err == nil {
		t.Error("the server still accepts connections")
	}
}

// TestShutdownDeadline verifies that Shutdown does not wait longer than its context.
func TestShutdownDeadline(t *testing.T) {
	ctx, cancel := context.WithCancel(context.Background())
	server := NewServer(Config{Values: hangingValues{arrived: cancel}})
	client, accepted := net.Pipe()
	defer client.Close()
	server.start(accepted)
	io.WriteString(client, encode("GET", "a"))
	if err := server.Shutdown(ctx); !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
}

// hangingValues reads until the server stops.
type hangingValues struct {
	redistable.Values
	arrived func()
}

func (v hangingValues) ReadValues(ctx context.Context, _ redistable.ReadValuesRequest) (redistable.ReadValuesResult, error) {
	v.arrived()
	<-ctx.Done()
	return redistable.ReadValuesResult{}, onced.AsProblem(ctx.Err())
}

// TestSlowClients verifies that a client cannot hold its memory forever.
func TestSlowClients(t *testing.T) {
	for name, tc := range map[string]struct {
		config Config
		send   string
		want   string
		after  time.Duration // 0 = never
	}{
		"idle":              {Config{}, "", "", 0},
		"idle after a line": {Config{}, encode("PING"), "+PONG\r\n", 0},
		"half a command": {Config{}, "*2\r\n$3\r\nGET\r\n$5\r\nab",
			"-TRYAGAIN Protocol error: the command did not arrive in time\r\n", readTimeout},
		"unfinished transaction": {Config{}, encode("MULTI"),
			"-UNSUPPORTED unknown command 'MULTI'. " + purpose + "\r\n", transactionTime},
		"anonymous": {Config{AuthRequired: true}, encode("PING"), "-NOAUTH Authentication required.\r\n", readTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) {
				server := NewServer(tc.config)
				client, accepted := net.Pipe()
				server.start(accepted)
				began, ended := time.Now(), make(chan time.Duration, 1)
				go func() {
					got, _ := io.ReadAll(client)
					if string(got) != tc.want {
						t.Errorf("got %q, want %q", got, tc.want)
					}
					ended <- time.Since(began)
				}()
				io.WriteString(client, tc.send)
				time.Sleep(time.Hour)
				select {
				case after := <-ended:
					if after != tc.after {
						t.Errorf("closed after %s", after)
					}
				default:
					if tc.after != 0 {
						t.Error("still open after an hour")
					}
				}
				client.Close()
				synctest.Wait()
			})
		})
	}
}

// TestTricklingUpload verifies that a client that sends a value byte by byte gives way to one that needs its memory.
func TestTricklingUpload(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		server := NewServer(Config{Values: newKeeper()})
		server.Memory.SetMemory(16 << 20)
		connect := func() *testClient {
			client, accepted := net.Pipe()
			server.start(accepted)
			t.Cleanup(func() { client.Close() })
			return &testClient{t, client, bufio.NewReader(client)}
		}
		value := strings.Repeat("x", 600<<10)
		slow := connect()
		go func() {
			for _, b := range []byte(encode("SET", "slow", value)) {
				if _, err := slow.Write([]byte{b}); err != nil {
					return
				}
				time.Sleep(10 * time.Millisecond)
			}
		}()
		time.Sleep(5 * time.Second)

		began := time.Now()
		reply := connect().do("SET", "fast", value)
		if waited := time.Since(began); reply != "+OK\r\n" || waited > time.Second {
			t.Errorf("the fast client got %q after %s", reply, waited)
		}
		if reply := slow.reply(); !strings.HasPrefix(reply, "-TRYAGAIN Protocol error: the command has stalled") {
			t.Errorf("the slow client got %q", reply)
		}
		time.Sleep(time.Minute) // until the server has closed the connection
	})
}

// TestClientThatDoesNotRead verifies that a client cannot make the server keep its replies forever.
func TestClientThatDoesNotRead(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		server := NewServer(Config{})
		client, accepted := net.Pipe()
		server.start(accepted)
		io.WriteString(client, encode("PING"))
		time.Sleep(writeTimeout + time.Second)
		if _, err := io.WriteString(client, encode("PING")); err == nil {
			t.Error("the connection is still open")
		}
		client.Close()
	})
}

func TestTooManyConnections(t *testing.T) {
	server, addr := start(t, Config{})
	others := make([]*conn, maxConnections)
	server.mu.Lock()
	for i := range others {
		others[i] = &conn{}
		server.conns[others[i]] = struct{}{}
	}
	server.mu.Unlock()
	c := dial(t, "tcp", addr)
	if got := c.reply(); got != "-ERR max number of clients reached\r\n" {
		t.Errorf("got %q", got)
	}
	c.expectClosed()
	server.mu.Lock()
	for _, other := range others {
		delete(server.conns, other)
	}
	server.mu.Unlock()
	dial(t, "tcp", addr).expect("+PONG\n", "PING")
}

func TestTLS(t *testing.T) {
	authority, dir := certtest.New(t), t.TempDir()
	certFile, keyFile := filepath.Join(dir, "cert"), filepath.Join(dir, "key")
	authority.Issue(t, certFile, keyFile, "localhost", time.Now().Add(time.Hour))
	certificate, err := tls.LoadX509KeyPair(certFile, keyFile)
	if err != nil {
		t.Fatal(err)
	}
	_, addr := start(t, Config{TLS: &tls.Config{Certificates: []tls.Certificate{certificate}}})
	conn, err := tls.Dial("tcp", addr, &tls.Config{RootCAs: authority.Pool(), ServerName: "localhost"})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	c := &testClient{t, conn, bufio.NewReader(conn)}
	c.expect("+OK\n", "SET", "k", strings.Repeat("x", 100_000))
	c.expect("+OK\n", "QUIT")
	c.expectClosed()
}
