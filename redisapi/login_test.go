package redisapi

import (
	"context"
	"io"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/intake"
)

// begins sends a command, and checks the beginning of its reply.
func (c *testClient) begins(want, command string) {
	c.t.Helper()
	if got := c.do(strings.Fields(command)...); !strings.HasPrefix(got, want) {
		c.t.Errorf("%s: got %q, want %q", command, got, want)
	}
}

// TestVolatileCredentials verifies that an open connection follows the state of its credentials.
func TestVolatileCredentials(t *testing.T) {
	var refusal atomic.Pointer[onced.Problem]
	_, addr := start(t, Config{AuthRequired: true, Identify: func(context.Context, string, string) (Caller, error) {
		if p := refusal.Load(); p != nil {
			return Caller{}, p
		}
		return Caller{Tenant: "acme", Volatile: true}, nil
	}})
	open, late := dial(t, "tcp", addr), dial(t, "tcp", addr)
	open.begins("+OK", "AUTH token")
	open.begins("+OK", "SET k running NX")

	refusal.Store(onced.Problemf(onced.CodeUnavailable, "cut off"))
	open.begins("-TRYAGAIN cut off", "SET k done")
	late.send(encode("AUTH", "token") + encode("GET", "k"))
	if replies, err := io.ReadAll(late.r); string(replies) != "-TRYAGAIN cut off\r\n" || err != nil {
		t.Errorf("a new connection got %q, %v", replies, err)
	}

	refusal.Store(nil)
	open.begins("+OK", "SET k done")

	refusal.Store(onced.Problemf(onced.CodeUnauthenticated, "revoked"))
	for range 2 {
		open.begins("-WRONGPASS revoked", "GET k")
	}
}

func TestAuditLog(t *testing.T) {
	var log strings.Builder
	s, addr := start(t, Config{
		AuthRequired: true, Logger: slog.New(slog.NewTextHandler(&log, nil)),
		Identify: func(_ context.Context, _, password string) (Caller, error) {
			switch password {
			case "guessed":
				return Caller{}, onced.Problemf(onced.CodeUnauthenticated, "unknown")
			case "swapped":
				return Caller{}, onced.CheckTenant("guessed!")
			case "scraper":
				return Caller{Name: password}, onced.Problemf(onced.CodeForbidden, "no")
			}
			return Caller{Name: password, Tenant: "acme", AuditReads: password == "alice"}, nil
		},
	})
	c := dial(t, "tcp", addr)
	c.begins("-WRONGPASS", "AUTH swapped")
	for range 24 {
		c.begins("-WRONGPASS", "AUTH guessed")
	}
	c.begins("-WRONGPASS", "AUTH scraper")
	for _, command := range []string{
		"AUTH shop", "SET a 1", "SET b 2", "SET c 3", "GET a", "AUTH alice", "EXISTS a", "GET none", "GET a", "MGET none b", "SET c 4 GET", "GETDEL c", "DEL a",
	} {
		c.do(strings.Fields(command)...)
	}
	c.Close()
	if err := s.Shutdown(t.Context()); err != nil {
		t.Fatal(err)
	}
	for text, want := range map[string]int{
		`who="" remote=` + c.LocalAddr().String() + " verb=auth outcome=unauthenticated": 10, "source=127.0.0.1 count=15": 1, "guessed": 0,
		"who=scraper": 1, "who=shop": 0, "who=alice": 4, "via=redis": 15, "call=get tenant=acme scope=0 key=a": 1,
		"call=mget tenant=acme scope=0 key=b": 1, "call=set tenant=acme scope=0 key=c": 1, "call=getdel tenant=acme scope=0 key=c": 1,
	} {
		if got := strings.Count(log.String(), text); got != want {
			t.Errorf("%d lines have %s, want %d:\n%s", got, text, want, &log)
		}
	}
}

// TestRate verifies that the rate refuses only the writes that start an operation, and keeps the order of a pipeline.
func TestRate(t *testing.T) {
	_, addr := start(t, Config{Admit: intake.NewLimits(intake.LimitsConfig{Rate: 1e-6, Burst: 1}).Admit})
	c := dial(t, "tcp", addr)
	c.send(encode("SET", "a", "running", "NX") + encode("SET", "b", "running", "NX", "GET") + encode("EXISTS", "b"))
	for _, want := range []string{"+OK", "-TRYAGAIN the tenant exceeded", ":0"} {
		if got := c.reply(); !strings.HasPrefix(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	c.begins("-TRYAGAIN", "SETNX b running")
	for _, command := range []string{"GET a", "EXPIRE a 9", "SET a done XX", "SET a done", "SETEX result 9 done", "DEL a"} {
		if got := c.do(strings.Fields(command)...); got[0] == '-' {
			t.Errorf("%s: %s", command, got)
		}
	}
}
