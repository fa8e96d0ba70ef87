//go:build e2e

package rig

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/harness"
)

// ID returns the ID of a key without a scope.
func ID(key string) onced.ID { return onced.ID{Key: onced.Key(key)} }

// Reservation returns a request for a reservation that outlives the test.
func Reservation(key, owner string) onced.ReserveRequest {
	return onced.ReserveRequest{ID: ID(key), Fingerprint: "f", Owner: owner, Lease: 24 * time.Hour}
}

// Response returns a response that is different for each number. Bodies are empty, binary, or text,
// up to 256 KiB.
func Response(i int) *onced.Response {
	r := &onced.Response{Status: 201, Headers: []onced.Header{{Name: "Link", Value: "</a>"}, {Name: "X-Serial", Value: fmt.Sprint(i)}, {Name: "Link", Value: ""}}}
	switch i % 8 {
	case 0:
	case 1:
		r.Body = make([]byte, 256<<10)
		rand.NewChaCha8([32]byte{byte(i), byte(i >> 8)}).Read(r.Body)
	case 2:
		for b := range 256 {
			r.Body = append(r.Body, byte(b))
		}
	default:
		r.Body = []byte(strings.Repeat("{\"text\":\"<&>\u2028é😀\"}\n", 10))
	}
	return r
}

// Written is a record that the cluster has acknowledged.
type Written struct {
	Key      string
	Token    onced.Token
	Response *onced.Response // nil if the operation is still in progress
}

// Writer reserves and completes keys in the background.
type Writer struct {
	c      *Cluster
	Cancel context.CancelFunc
	Done   chan harness.LoadResult

	mu      sync.Mutex
	records []Written
}

// Write starts a writer with 16 callers. Its calls go to all nodes.
func (c *Cluster) Write(prefix string) *Writer {
	ctx, cancel := context.WithCancel(c.T.Context())
	w := &Writer{c: c, Cancel: cancel, Done: make(chan harness.LoadResult, 1)}
	go func() {
		w.Done <- harness.RunLoad(ctx, harness.LoadOptions{Callers: 16, Duration: time.Hour}, func(_ context.Context, _, i int) error {
			return w.pair(fmt.Sprintf("%s-%d", prefix, i), i)
		})
	}()
	return w
}

func (w *Writer) pair(key string, i int) error {
	ctx := context.Background() // a pair finishes after the end of the run
	r, err := w.c.Reserve(ctx, Reservation(key, "writer"))
	if err != nil {
		return err
	}
	record := Written{Key: key, Token: r.Record.Token, Response: Response(i)}
	if _, err = w.c.Complete(ctx, onced.CompleteRequest{ID: ID(key), Token: record.Token, Response: record.Response}); err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.records = append(w.records, record)
	return nil
}

// Wait waits until n more records have been written.
func (w *Writer) Wait(n int) {
	w.c.T.Helper()
	want := len(w.Acknowledged()) + n
	Eventually(w.c.T, func() error {
		if got := len(w.Acknowledged()); got < want {
			return fmt.Errorf("%d records are written, want %d", got, want)
		}
		return nil
	})
}

// Acknowledged returns the records that are completed so far.
func (w *Writer) Acknowledged() []Written {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.records[:len(w.records):len(w.records)]
}

// Stop ends the writer. It fails the test if a call failed.
func (w *Writer) Stop() harness.LoadResult {
	w.c.T.Helper()
	w.Cancel()
	r := <-w.Done
	if r.Failed() > 0 {
		w.c.T.Errorf("%d writes failed: %v, for example: %v", r.Failed(), r.Errors, r.LastError)
	}
	return r
}

// Verify checks that the tables of all nodes are equal and contain the records.
func (c *Cluster) Verify(records []Written) {
	c.T.Helper()
	ctx, cancel := context.WithTimeout(c.T.Context(), Timeout)
	defer cancel()
	// Raft does not apply all log entries to the table, so the nodes' tables can be at different
	// indexes. After this call, all of them reach the same index.
	c.Must(c.Release(ctx, onced.ReleaseRequest{ID: ID("verify"), Owner: "nobody"}))
	sums, err := c.WaitChecksums(ctx)
	c.Must(err)
	for i, sum := range sums {
		if sum != sums[0] {
			c.T.Errorf("the tables of %s and %s are different", c.Nodes[0].Name, c.Nodes[i].Name)
		}
	}
	for _, n := range c.Nodes {
		k := c.Only(n)
		r := harness.RunLoad(ctx, harness.LoadOptions{Callers: 8, Count: len(records)}, func(ctx context.Context, _, i int) error {
			want := records[i]
			got, err := k.Get(ctx, onced.GetRequest{ID: ID(want.Key), Stale: true})
			switch {
			case err != nil:
				return fmt.Errorf("%s: %w", want.Key, err)
			case got.Token != want.Token || want.Response == nil && got.State != onced.StateInProgress:
				return fmt.Errorf("%s is %s with token %d, want token %d", want.Key, got.State, got.Token, want.Token)
			case want.Response != nil && (got.State != onced.StateCompleted || !got.Response.Equal(want.Response)):
				return fmt.Errorf("%s has lost its response", want.Key)
			}
			return nil
		})
		if r.Failed() > 0 {
			c.T.Errorf("%s: %d of %d records are wrong, for example: %v", n.Name, r.Failed(), len(records), r.LastError)
		}
	}
}

// Complete reserves and completes a key.
func Complete(c *Cluster, key string, i int) Written {
	c.T.Helper()
	r, err := c.Reserve(c.T.Context(), Reservation(key, ""))
	c.Must(err)
	w := Written{key, r.Record.Token, Response(i)}
	_, err = c.Complete(c.T.Context(), onced.CompleteRequest{ID: ID(key), Token: w.Token, Response: w.Response})
	c.Must(err)
	return w
}
