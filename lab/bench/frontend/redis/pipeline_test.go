package redis

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/onced/onced/lab/testenv"
)

// server is a hook that responds to pipelines instead of Redis, after a millisecond.
type server struct {
	replicas  int64
	pipelines []int // the number of commands in each, without its WAIT
}

func (*server) DialHook(next redis.DialHook) redis.DialHook          { return next }
func (*server) ProcessHook(next redis.ProcessHook) redis.ProcessHook { return next }

func (s *server) ProcessPipelineHook(redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(_ context.Context, commands []redis.Cmder) error {
		time.Sleep(time.Millisecond)
		last := len(commands) - 1
		s.pipelines = append(s.pipelines, last)
		for _, c := range commands[:last] {
			c.SetErr(redis.Nil)
		}
		commands[last].(*redis.IntCmd).SetVal(s.replicas)
		return redis.Nil
	}
}

// TestPipelined verifies that callers share a pipeline while another one is in flight, and that they succeed only if
// the replica has confirmed theirs.
func TestPipelined(t *testing.T) {
	for replicas := range int64(2) {
		s, fake := Open("127.0.0.1:0", 1), &server{replicas: replicas}
		defer s.Close()
		s.client.AddHook(fake)
		testenv.InVirtualTime(t, func(t *testing.T) {
			s := s.Pipelined(1) // its channel must belong to the virtual time
			var callers sync.WaitGroup
			for i := range 10 {
				callers.Go(func() {
					if _, err := s.Reserve(t.Context(), fmt.Sprint(i), "f", time.Minute); (err == nil) != (replicas == 1) {
						t.Errorf("with %d replicas: %v", replicas, err)
					}
				})
				synctest.Wait()
			}
			callers.Wait()
		})
		if want := []int{1, 9}; !slices.Equal(fake.pipelines, want) {
			t.Errorf("the pipelines have %v commands, want %v", fake.pipelines, want)
		}
	}
}
