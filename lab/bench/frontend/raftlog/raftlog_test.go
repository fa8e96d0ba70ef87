package raftlog

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/onced/onced/internal/harness"
)

// TestStore appends commands from many callers to a cluster of three members.
func TestStore(t *testing.T) {
	var addrs []string
	for range 3 {
		addr, err := harness.FreeAddr()
		if err != nil {
			t.Fatal(err)
		}
		addrs = append(addrs, addr)
	}
	var members []*Store
	for i := range addrs {
		s, err := Open(i, addrs, t.TempDir())
		if err != nil {
			t.Fatal(err)
		}
		members = append(members, s)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var leader *Store
	err := harness.Poll(ctx, func() error {
		for _, s := range members {
			if s.Ready(ctx) == nil {
				leader = s
				return nil
			}
		}
		return errors.New("no member leads")
	})
	if err != nil {
		t.Fatal(err)
	}
	before := leader.raft.LastIndex()
	const callers = 64
	var running sync.WaitGroup
	for i := range callers {
		running.Go(func() {
			key := fmt.Sprint(i)
			reserved, err := leader.Reserve(ctx, key, "", time.Hour)
			if err == nil {
				err = leader.Complete(ctx, key, reserved.Token, make([]byte, 300))
			}
			if err != nil || reserved.Token == 0 {
				t.Errorf("token %d, %v", reserved.Token, err)
			}
		})
	}
	running.Wait()
	if entries := leader.raft.LastIndex() - before; entries > callers {
		t.Errorf("%d commands needed %d entries", 2*callers, entries)
	}
}
