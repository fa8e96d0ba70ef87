package redis

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"

	"github.com/redis/go-redis/v9"
)

// send sends commands on one connection, followed by one WAIT for all of them. Each command gets its own result.
func send(ctx context.Context, client *redis.Client, commands ...redis.Cmder) error {
	wait := redis.NewIntCmd(ctx, "wait", 1, replicaTimeout.Milliseconds())
	p := client.Pipeline()
	_ = p.BatchProcess(ctx, append(commands, wait)...) // only queues them
	if _, err := p.Exec(ctx); err != nil && !errors.As(err, new(redis.Error)) {
		return err
	}
	if replicas, err := wait.Result(); err != nil || replicas < 1 {
		return fmt.Errorf("the replica does not have the change: %v", err)
	}
	return nil
}

// pipeliner combines the commands of concurrent callers, without delaying a lone one. The automatic pipelining of
// go-redis cannot do this: it sends WAIT on another connection, where it does not cover the commands.
type pipeliner struct {
	client *redis.Client
	slots  chan struct{} // has an element for each pipeline in flight

	mu      sync.Mutex
	waiting *pipeline // collects commands until a slot is free; nil if there are none
}

type pipeline struct {
	commands []redis.Cmder
	done     chan struct{} // closed when err and the results of the commands are set
	err      error
}

// write adds a command to the next pipeline and waits until the replica has it. The first caller sends the pipeline.
func (p *pipeliner) write(ctx context.Context, command redis.Cmder) error {
	p.mu.Lock()
	first := p.waiting == nil
	if first {
		p.waiting = &pipeline{done: make(chan struct{})}
	}
	next := p.waiting
	next.commands = append(next.commands, command)
	p.mu.Unlock()
	if first {
		p.slots <- struct{}{}
		runtime.Gosched() // lets the other callers of the last pipeline add their next commands
		p.mu.Lock()
		p.waiting = nil
		p.mu.Unlock()
		next.err = send(context.WithoutCancel(ctx), p.client, next.commands...)
		<-p.slots
		close(next.done)
	}
	<-next.done
	return next.err
}
