package clienttest

import (
	"context"
	"net"
	"os/exec"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/lab/testenv"
	"github.com/onced/onced/redisapi"
)

// retrying runs a client that takes a key and stores its result. The server cannot check its token at first, and
// then refuses its first attempt because of the rate.
func retrying(t *testing.T, client func(url string)) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var checks, starts atomic.Int64
	s := redisapi.NewServer(redisapi.Config{
		Values:       fsmtest.NewKeeper(func() onced.Instant { return onced.InstantOf(time.Now()) }),
		AuthRequired: true,
		Identify: func(context.Context, string, string) (redisapi.Caller, error) {
			if checks.Add(1) <= 2 {
				return redisapi.Caller{}, onced.Problemf(onced.CodeUnavailable, "cut off")
			}
			return redisapi.Caller{Tenant: user, Volatile: true}, nil
		},
		Admit: func(string) error {
			if starts.Add(1) != 2 {
				return onced.Problemf(onced.CodeRateLimited, "too fast")
			}
			return nil
		},
	})
	go s.Serve(listener)
	defer s.Shutdown(context.Background())
	client("redis://" + user + ":" + password + "@" + listener.Addr().String())
	if starts.Load() != 2 {
		t.Errorf("%d commands counted toward the rate, want 2", starts.Load())
	}
}

// TestTemporaryErrors verifies that clients with the settings of docs/redis.md recover from TRYAGAIN, also as the reply to AUTH.
func TestTemporaryErrors(t *testing.T) {
	testenv.Processes(t)
	t.Run("go-redis", func(t *testing.T) {
		retrying(t, func(url string) {
			options, err := redis.ParseURL(url)
			if err != nil {
				t.Fatal(err)
			}
			c := redis.NewClient(options)
			defer c.Close()
			if ok, err := c.SetNX(t.Context(), "key", "running", time.Minute).Result(); !ok || err != nil {
				t.Errorf("SET NX: %t, %v", ok, err)
			}
			if err := c.Set(t.Context(), "key", "done", time.Minute).Err(); err != nil {
				t.Error(err)
			}
		})
	})
	t.Run("ioredis", func(t *testing.T) {
		modules := testenv.NodeModules(t, "ioredis")
		retrying(t, func(url string) {
			run(t, exec.Command("node", "test/temporary.cjs", filepath.Join(modules, "ioredis"), url))
		})
	})
	t.Run("redis-py", func(t *testing.T) {
		testenv.Python(t, "redis")
		retrying(t, func(url string) { run(t, exec.Command("python3", "test/temporary.py", url)) })
	})
}
