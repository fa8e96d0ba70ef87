//go:build linux

package e2e

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/lab/faults"
	"github.com/onced/onced/lab/load"
	"github.com/onced/onced/lab/nodes"
	"github.com/onced/onced/lab/testenv"
)

// timeout limits every wait in a test. It allows for a busy machine.
const timeout = 60 * time.Second

var (
	binary string // the onced command, built with faults; empty with -short
	long   = os.Getenv("ONCED_LONG") != ""
)

func TestMain(m *testing.M) { os.Exit(buildAndRun(m)) }

func buildAndRun(m *testing.M) int {
	if flag.Parse(); testing.Short() {
		return m.Run()
	}
	if binary = os.Getenv("ONCED_E2E_BINARY"); binary != "" {
		return m.Run()
	}
	dir, err := os.MkdirTemp("", "onced-e2e-")
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(dir)
	binary = filepath.Join(dir, "onced")
	args := []string{"-o", binary, faults.Command}
	if os.Getenv("ONCED_E2E_RACE") != "" {
		args = append([]string{"-race"}, args...)
		os.Setenv("CGO_ENABLED", "1")
	} else {
		os.Setenv("CGO_ENABLED", "0") // as in releases; it also shares compiled packages with the plain binary
	}
	overlay, err := plantPanic(dir)
	if err != nil {
		panic(err)
	}
	if err := faults.Build(context.Background(), overlay, args...); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return m.Run()
}

// rounds returns the number of repetitions of a scenario: few, unless ONCED_LONG is set.
func rounds(few, many int) int {
	if long {
		return many
	}
	return few
}

// cluster is a cluster of nodes with a client. The client repeats undecided calls on the next node.
type cluster struct {
	*nodes.Cluster
	onced.Keeper
	t   *testing.T
	dir string
}

// newCluster creates a cluster without starting it. configure may be nil.
func newCluster(t *testing.T, count int, configure func(*nodes.Node)) *cluster {
	t.Helper()
	testenv.Processes(t)
	dir, err := os.MkdirTemp("", "onced-"+strings.ReplaceAll(t.Name(), "/", "-")+"-")
	if err != nil {
		t.Fatal(err)
	}
	c := &cluster{t: t, dir: dir}
	if c.Cluster, err = nodes.New(nodes.Options{Binary: binary, Dir: dir, Count: count, Configure: configure}); err != nil {
		t.Fatal(err)
	}
	c.Keeper = c.client(c.URLs(), 0)
	all := c.Nodes
	t.Cleanup(func() {
		for _, n := range append(all, c.Nodes...) {
			n.Kill()
			text, _ := os.ReadFile(n.Log) // a node that was never started has no log
			for _, bad := range []string{"DATA RACE", "panic: ", "fatal error: "} {
				if bytes.Contains(text, []byte(bad)) {
					t.Errorf("the log of %s contains %q", n.Name, bad)
				}
			}
		}
		if !t.Failed() {
			_ = os.RemoveAll(dir)
			return
		}
		for _, n := range c.Nodes {
			t.Logf("the log of %s ends with:\n%s", n.Name, n.LogTail(15))
		}
	})
	return c
}

// startCluster starts a cluster of three nodes and waits until they are ready.
func startCluster(t *testing.T, configure func(*nodes.Node)) *cluster {
	t.Helper()
	c := newCluster(t, 3, configure)
	c.start()
	return c
}

// start starts the given nodes, or all nodes if none are given, and waits until they are ready.
func (c *cluster) start(list ...*nodes.Node) {
	c.t.Helper()
	if len(list) == 0 {
		list = c.Nodes
	}
	for _, n := range list {
		c.must(n.Start())
	}
	ctx, cancel := context.WithTimeout(c.t.Context(), timeout)
	defer cancel()
	c.must(c.WaitReady(ctx, list...))
}

func (c *cluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// leader waits for a leader that is not one of the given nodes.
func (c *cluster) leader(except ...*nodes.Node) *nodes.Node {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), timeout)
	defer cancel()
	n, err := c.WaitLeader(ctx, except...)
	c.must(err)
	return n
}

// client returns a client of some nodes. With rounds = 1, it tries each node only once.
func (c *cluster) client(urls []string, rounds int) *client.Client {
	c.t.Helper()
	k, err := client.New(client.Config{Nodes: urls, Rounds: rounds, Timeout: timeout, Tenant: "acme"})
	c.must(err)
	c.t.Cleanup(func() {
		ctx, cancel := context.WithCancel(context.Background())
		cancel() // does not wait until the client has canceled its lost reservations
		_ = k.Close(ctx)
	})
	return k
}

// only returns a client that sends each call once, to one node.
func (c *cluster) only(n *nodes.Node) onced.Keeper { return c.client([]string{"http://" + n.API}, 1) }

// eventually waits until check returns nil.
func eventually(t *testing.T, check func() error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	if err := nodes.Poll(ctx, check); err != nil {
		t.Fatalf("after %s: %v", timeout, err)
	}
}

func id(key string) onced.ID { return onced.ID{Key: onced.Key(key)} }

// reservation returns a request for a reservation that outlives the test.
func reservation(key, owner string) onced.ReserveRequest {
	return onced.ReserveRequest{ID: id(key), Fingerprint: "f", Owner: owner, Lease: 24 * time.Hour}
}

// response returns a response that is different for each number. Bodies are empty, binary, or text,
// up to 256 KiB.
func response(i int) *onced.Response {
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

// written is a record that the cluster has acknowledged.
type written struct {
	key      string
	token    onced.Token
	response *onced.Response // nil if the operation is still in progress
}

// writer reserves and completes keys in the background.
type writer struct {
	c      *cluster
	cancel context.CancelFunc
	done   chan load.Result

	mu      sync.Mutex
	records []written
}

// write starts a writer with 16 callers. Its calls go to all nodes.
func (c *cluster) write(prefix string) *writer {
	ctx, cancel := context.WithCancel(c.t.Context())
	w := &writer{c: c, cancel: cancel, done: make(chan load.Result, 1)}
	go func() {
		w.done <- load.Run(ctx, load.Options{Callers: 16, Duration: time.Hour}, func(_ context.Context, _, i int) error {
			return w.pair(fmt.Sprintf("%s-%d", prefix, i), i)
		})
	}()
	return w
}

func (w *writer) pair(key string, i int) error {
	ctx := context.Background() // a pair finishes after the end of the run
	r, err := w.c.Reserve(ctx, reservation(key, "writer"))
	if err != nil {
		return err
	}
	record := written{key: key, token: r.Record.Token, response: response(i)}
	if _, err = w.c.Complete(ctx, onced.CompleteRequest{ID: id(key), Token: record.token, Response: record.response}); err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.records = append(w.records, record)
	return nil
}

// wait waits until n more records have been written.
func (w *writer) wait(n int) {
	w.c.t.Helper()
	want := len(w.acknowledged()) + n
	eventually(w.c.t, func() error {
		if got := len(w.acknowledged()); got < want {
			return fmt.Errorf("%d records are written, want %d", got, want)
		}
		return nil
	})
}

// acknowledged returns the records that are completed so far.
func (w *writer) acknowledged() []written {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.records[:len(w.records):len(w.records)]
}

// stop ends the writer. It fails the test if a call failed.
func (w *writer) stop() load.Result {
	w.c.t.Helper()
	w.cancel()
	r := <-w.done
	if r.Failed() > 0 {
		w.c.t.Errorf("%d writes failed: %v, for example: %v", r.Failed(), r.Errors, r.LastError)
	}
	return r
}

// verify checks that the tables of all nodes are equal and contain the records.
func (c *cluster) verify(records []written) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), timeout)
	defer cancel()
	// Raft does not apply all log entries to the table, so the nodes' tables can be at different
	// indexes. After this call, all of them reach the same index.
	c.must(c.Release(ctx, onced.ReleaseRequest{ID: id("verify"), Owner: "nobody"}))
	sums, err := c.WaitChecksums(ctx)
	c.must(err)
	for i, sum := range sums {
		if sum != sums[0] {
			c.t.Errorf("the tables of %s and %s are different", c.Nodes[0].Name, c.Nodes[i].Name)
		}
	}
	for _, n := range c.Nodes {
		k := c.only(n)
		r := load.Run(ctx, load.Options{Callers: 8, Count: len(records)}, func(ctx context.Context, _, i int) error {
			want := records[i]
			got, err := k.Get(ctx, onced.GetRequest{ID: id(want.key), Stale: true})
			switch {
			case err != nil:
				return fmt.Errorf("%s: %w", want.key, err)
			case got.Token != want.token || want.response == nil && got.State != onced.StateInProgress:
				return fmt.Errorf("%s is %s with token %d, want token %d", want.key, got.State, got.Token, want.token)
			case want.response != nil && (got.State != onced.StateCompleted || !got.Response.Equal(want.response)):
				return fmt.Errorf("%s has lost its response", want.key)
			}
			return nil
		})
		if r.Failed() > 0 {
			c.t.Errorf("%s: %d of %d records are wrong, for example: %v", n.Name, r.Failed(), len(records), r.LastError)
		}
	}
}

// output is the result of a command.
type output struct {
	text string // stdout and stderr
	code int
}

// run runs an onced command.
func run(t *testing.T, args ...string) output {
	t.Helper()
	testenv.Processes(t)
	command := exec.CommandContext(t.Context(), binary, args...)
	text, err := command.CombinedOutput()
	var exit *exec.ExitError
	if err != nil && !errors.As(err, &exit) {
		t.Fatal(err)
	}
	return output{string(text), command.ProcessState.ExitCode()}
}

// want fails the test unless the command had this exit code and printed these texts.
func (o output) want(t *testing.T, code int, texts ...string) output {
	t.Helper()
	if o.code != code {
		t.Errorf("exit code %d, want %d:\n%s", o.code, code, o.text)
	}
	for _, text := range texts {
		if !strings.Contains(o.text, text) {
			t.Errorf("the output does not contain %q:\n%s", text, o.text)
		}
	}
	return o
}

// wantExit waits until a process has ended, and verifies its exit code and the last line of its
// log.
func wantExit(t *testing.T, p *nodes.Process, code int, texts ...string) {
	t.Helper()
	select {
	case <-p.Done():
	case <-time.After(timeout):
		t.Fatalf("the process does not end; its log is %s", p.Log)
	}
	output{p.LogTail(1), p.ExitCode()}.want(t, code, texts...)
}
