//go:build slow

package redisapi

import (
	"io"
	"math/rand/v2"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/lab/seeds"
	"github.com/onced/onced/lab/testenv"
)

// startRedis starts a Redis server and returns its socket.
func startRedis(t *testing.T) string {
	t.Helper()
	testenv.Programs(t, "redis-server")
	socket := filepath.Join(t.TempDir(), "redis")
	cmd := exec.Command("redis-server", "--port", "0", "--unixsocket", socket, "--save", "")
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cmd.Process.Kill()
		cmd.Wait()
	})
	log := ""
	for buf := make([]byte, 4096); !strings.Contains(log, "ready to accept connections"); {
		n, err := out.Read(buf)
		if log += string(buf[:n]); err != nil {
			t.Fatalf("%v\n%s", err, log)
		}
	}
	go io.Copy(io.Discard, out)
	return socket
}

// TestSameAsRedis sends random commands to this package and to a real server, and compares the replies.
func TestSameAsRedis(t *testing.T) {
	socket := startRedis(t)
	for seed := range seeds.All(t, 40) {
		began := time.Now()
		_, addr := start(t, Config{Authenticate: func(string, string) (string, error) {
			return "", onced.Problemf(onced.CodeUnauthenticated, "invalid username-password pair or user is disabled.")
		}})
		redis, port := dial(t, "unix", socket), dial(t, "tcp", addr)
		redis.expect("+OK\n", "FLUSHALL")
		random := commandGenerator{Rand: rand.New(rand.NewPCG(uint64(seed), 0))}
		for range 100 {
			pipeline := make([][]string, 1+random.IntN(6))
			text := ""
			for i := range pipeline {
				pipeline[i] = random.command()
				text += encode(pipeline[i]...)
			}
			redis.send(text)
			port.send(text)
			for i, args := range pipeline {
				want, got := redis.reply(), port.reply()
				if !sameReply(args[0], got, want, time.Since(began)) {
					t.Fatalf("seed %d, %q after %q:\ngot  %q\nwant %q", seed, args, pipeline[:i], got, want)
				}
			}
		}
	}
}

// connection matches the parts of a reply to HELLO that differ between servers.
var connection = regexp.MustCompile(`id\r\n:\d+|version\r\n\$\d+\r\n7[\d.]+`)

// sameReply compares two replies. Both servers have their own clock, so the results of TTL and PTTL can differ by the
// duration of the test.
func sameReply(command, got, want string, elapsed time.Duration) bool {
	got, want = connection.ReplaceAllString(got, ""), connection.ReplaceAllString(want, "")
	unit := map[string]time.Duration{"ttl": time.Second, "pttl": time.Millisecond}[strings.ToLower(command)]
	if got == want || unit == 0 {
		return got == want
	}
	a, errA := strconv.Atoi(strings.TrimSpace(got[1:]))
	b, errB := strconv.Atoi(strings.TrimSpace(want[1:]))
	return errA == nil && errB == nil && min(a, b) >= 0 && time.Duration(max(a, b)-min(a, b)-1)*unit <= elapsed
}

// commandGenerator returns random commands. Some are slightly wrong.
type commandGenerator struct {
	*rand.Rand
	times int
}

func (g *commandGenerator) command() []string {
	key := func() string { return g.of("", "a", "b", "b", "c\r\n\x00\xff") }
	value := func() string { return g.of("", "v", "v", "w", "\r\n$-1\r\n") }
	var args []string
	switch g.IntN(12) {
	case 0, 1, 2:
		args = []string{"SET", key(), value()}
		for g.IntN(3) > 0 {
			args = append(args, g.of("NX", "XX", "GET", "get", "KEEPTTL", "EX", "PX", "exat", "PXAT", "FOO"))
			if strings.Contains("EX PX exat PXAT", args[len(args)-1]) {
				args = append(args, g.time())
			}
		}
	case 3:
		args = []string{g.of("SETEX", "PSETEX", "psetex"), key(), g.time(), value()}
	case 4:
		args = []string{g.of("EXPIRE", "PEXPIRE"), key(), g.time()}
		for g.IntN(2) > 0 {
			args = append(args, g.of("NX", "XX", "GT", "lt", "FOO"))
		}
	case 5:
		args = []string{"SETNX", key(), value()}
	case 6, 7:
		args = []string{g.of("GET", "get", "GETDEL", "TTL", "PTTL", "PERSIST"), key()}
	case 8:
		args = []string{g.of("MGET", "DEL", "UNLINK", "EXISTS"), key()}
		for g.IntN(2) > 0 {
			args = append(args, key())
		}
	case 9:
		args = strings.Fields(g.of("PING", "PING x", "ECHO x", "SELECT 0", "SELECT 15", "SELECT 16", "SELECT -1",
			"SELECT x", "HELLO", "HELLO 2", "HELLO 3", "HELLO 4", "HELLO x", "HELLO 3 FOO",
			"HELLO 2 SETNAME \x00", "CLIENT GETNAME", "CLIENT SETNAME x", "CLIENT SETNAME \x00", "CLIENT SETNAME", "AUTH a b c"))
	default:
		script := libraryScripts[g.IntN(len(libraryScripts))]
		args = []string{"EVAL", script.text, strconv.Itoa(script.keys), key()}
		if script.keys == 2 {
			args = append(args, key())
		}
		args = append(args, value())
		if script.value {
			args = append(args, value())
		}
		if script.time {
			args = append(args, g.validTime())
		}
		if strings.Contains(script.text, "newttl") {
			args = append(args, g.of("1", "")) // with 0, Lua cannot represent all results; see TestExtendScript
		}
		return args
	}
	switch g.IntN(40) {
	case 0:
		return args[:max(len(args)-1, 1)]
	case 1:
		return append(args, value())
	}
	return args
}

func (g *commandGenerator) of(choices ...string) string { return choices[g.IntN(len(choices))] }

// time returns an expiration. The valid ones are distinct and either in the past or at least 1,000 seconds from now, so
// that it does not matter that the servers get the command at slightly different times.
func (g *commandGenerator) time() string {
	if g.IntN(4) == 0 {
		return g.of("0", "-1", "-100", "1.5", "", "x", " 1", "+5", "05",
			"9223372036854775808", "99999999999999999", "-99999999999999999")
	}
	return g.validTime()
}

func (g *commandGenerator) validTime() string {
	g.times++
	return strconv.Itoa(1_000_000 + g.times*7919%1000*10_000)
}
