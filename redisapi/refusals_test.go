package redisapi

import (
	"bytes"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/internal/redistable"
	"github.com/onced/onced/lab/testenv"
)

func refusedTexts(s *Server) (texts []string) {
	for _, r := range s.Report().Refused {
		texts = append(texts, strings.TrimSpace(fmt.Sprintf("%s %s: %s, %d %.8s %s", r.Tenant, r.Command, r.Reason, r.Count, r.ScriptSHA1, r.Script)))
	}
	slices.Sort(texts)
	return texts
}

// TestRefusals verifies the code of each kind of error, and that operators see exactly those with UNSUPPORTED.
func TestRefusals(t *testing.T) {
	var log bytes.Buffer
	server, addr := start(t, Config{AuthRequired: true, Authenticate: checkSecret, Logger: slog.New(slog.NewTextHandler(&log, nil))})
	c := dial(t, "tcp", addr)
	c.do("HSET", "before", "the", "login")
	c.do("AUTH", "acme", "secret")
	large := strings.Repeat("x", defaultMaxValueBytes)
	c.do("SET", "large", large)
	for code, commands := range map[string][][]string{
		"UNSUPPORTED": {
			{"rpush", "private", "private"}, {"RPUSH", "private", "private"}, {"WATCH", "private"}, {"private:42"},
			{"SET", "private", "private", "IFEQ", "private"}, {"SCRIPT", "flush"}, {"CONFIG", "SET", "private", "private"},
			{"SET", "private", large + "x"}, {"SET", "private", large + large}, {"GET", large[:redistable.MaxValueKeyBytes+1]},
			append([]string{"MGET"}, slices.Repeat([]string{"large"}, 9)...),
			{"EVAL", "return redis.call('incr', 'private')", "0"}, {"EVAL", lua("return $own and $del"), "1", "private"},
		},
		"ERR": {
			{"CLIENT", "MAINT_NOTIFICATIONS", "ON"}, {"CLIENT", "NO-EVICT", "ON"}, {"CLUSTER", "SLOTS"}, {"READONLY"}, {"CONFIG", "GET", "databases"},
			{"SET", "k", "v", "FOO"}, {"GET"}, {"SELECT", "16"},
		},
		"NOSCRIPT": {{"EVALSHA", strings.Repeat("0", 40), "0"}},
	} {
		for _, command := range commands {
			if reply := c.do(command...); !strings.HasPrefix(reply, "-"+code+" ") {
				t.Errorf("%.40q: got %.80q, want %s", command, reply, code)
			}
		}
	}
	c.do("MULTI")
	c.do("SET", "private", "private")
	c.do("EXEC")
	want := []string{
		"acme (invalid name): unsupported command, 1",
		"acme CONFIG: unsupported command, 1",
		"acme EVAL: unsupported arguments of a script, 1 589a13f6 return redis.call('get', KEYS[1]) == ARGV[1] and redis.call('del', KEYS[1])",
		"acme EVAL: unsupported script, 1 8d566965 return redis.call('incr', '?')",
		"acme GET: too large, 1",
		"acme MGET: too large, 1",
		"acme MULTI: transactions are not supported, 1",
		"acme RPUSH: unsupported command, 2",
		"acme SCRIPT FLUSH: unsupported command, 1",
		"acme SET: too large, 2",
		"acme SET: unsupported option, 1",
		"acme WATCH: unsupported command, 1",
	}
	if got := refusedTexts(server); !slices.Equal(got, want) {
		t.Errorf("got\n%s", strings.Join(got, "\n"))
	}
	c.Close()
	if err := server.Shutdown(t.Context()); err != nil { // The log is complete after it.
		t.Error(err)
	}
	if text := log.String(); strings.Contains(text, "private") || !strings.Contains(text, `command=RPUSH reason="unsupported command" tenant=acme count=1`) {
		t.Errorf("the log is\n%s", text)
	}
}

// TestRefusalsAreBounded sends a new name each second, while an application keeps sending the same command.
func TestRefusalsAreBounded(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		server := NewServer(Config{})
		lines := map[bool]int{} // by whether they are about the application
		for i := range 3600 {
			for _, name := range []string{"RPUSH", fmt.Sprint(i)} {
				if _, log := server.refusals.add(redistable.RefusedCommand{Command: name}); log {
					lines[name == "RPUSH"]++
				}
			}
			time.Sleep(time.Second)
		}
		if lines[true] != 6 || lines[true]+lines[false] != 60*maxRefusalLines {
			t.Errorf("lines in an hour: %v", lines)
		}
		if list := server.Report().Refused; len(list) != maxRefusals || list[0].Command != "RPUSH" || list[0].Count != 3600 {
			t.Errorf("%d entries, beginning with %+v", len(list), list[0])
		}
		time.Sleep(refusalMemory)
		if list := server.Report().Refused; list != nil {
			t.Errorf("%d entries after a day", len(list))
		}
	})
}
