//go:build linux

package cluster

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced/internal/harness"
)

// ended is a process that has ended.
type ended struct{ starts int }

func (*ended) Running() bool               { return false }
func (*ended) Err() error                  { return errors.New("exit status 1") }
func (*ended) Signal(syscall.Signal) error { return errors.New("ended") }
func (*ended) Kill()                       {}
func (*ended) Stop(time.Duration) error    { return nil }
func (e *ended) Start() error              { e.starts++; return nil }

func endedNode() *Node {
	n := &Node{Node: &harness.Node{Name: "n1"}, cluster: &Cluster{}, process: &ended{}}
	n.starts.Store(1)
	return n
}

func TestUnexpectedEnd(t *testing.T) {
	if end := endedNode().unexpectedEnd(); !strings.Contains(end, "n1 ended unexpectedly: exit status 1") {
		t.Errorf("without a fault: %q", end)
	}
	for name, fault := range map[string]func(*Node){
		"may end": func(n *Node) { n.MayEnd = true }, "damaged": func(n *Node) { n.Damaged = true },
		"killed": (*Node).Kill, "stopped": func(n *Node) { n.Stop() }, "not started": func(n *Node) { n.starts.Store(0) },
	} {
		n := endedNode()
		if fault(n); n.unexpectedEnd() != "" {
			t.Errorf("%s: %s", name, n.unexpectedEnd())
		}
	}
}

// TestUnexpectedEndIsRemembered verifies that an unexpected end is still reported after a restart.
func TestUnexpectedEndIsRemembered(t *testing.T) {
	n := endedNode()
	if err := n.Start(); err != nil {
		t.Fatal(err)
	}
	if ends := n.cluster.unexpectedEnds; len(ends) != 1 {
		t.Errorf("%q", ends)
	}
}

// TestWaitReadyRestarts verifies that WaitReady restarts only nodes that a fault has stopped.
func TestWaitReadyRestarts(t *testing.T) {
	for _, mayEnd := range []bool{true, false} {
		n := endedNode()
		n.MayEnd = mayEnd
		n.cluster.seats = [Size]*Node{n, n, n}
		if err := n.cluster.WaitReady(t.Context(), 10*time.Millisecond); err == nil {
			t.Error("a node that has ended is ready")
		}
		if restarted := n.process.(*ended).starts > 0; restarted != mayEnd {
			t.Errorf("MayEnd %v: restarted %v", mayEnd, restarted)
		}
	}
}

// TestDamage verifies that Damage changes exactly one file of the part.
func TestDamage(t *testing.T) {
	original := append(bytes.Repeat([]byte("entry"), 100), make([]byte, 5000)...)
	for seed := range uint64(20) {
		n := endedNode()
		n.Data = t.TempDir()
		for _, name := range []string{"CURRENT", "table-1/1.sst", "table-1/MANIFEST-1", "other"} {
			path := filepath.Join(n.Data, name)
			if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, original, 0o600)); err != nil {
				t.Fatal(err)
			}
		}
		change, err := n.Damage(Table, rand.New(rand.NewPCG(seed, 0)))
		if err != nil || !n.Damaged {
			t.Fatalf("damaged %v, %v", n.Damaged, err)
		}
		var changed []string
		for _, name := range []string{"CURRENT", "table-1/1.sst", "table-1/MANIFEST-1", "other"} {
			if content, err := os.ReadFile(filepath.Join(n.Data, name)); err != nil || !bytes.Equal(content, original) {
				changed = append(changed, name)
			}
		}
		if len(changed) != 1 || !strings.Contains(change, changed[0]) || changed[0] == "other" {
			t.Errorf("seed %d changed %q and reports %q", seed, changed, change)
		}
	}
}

func TestLink(t *testing.T) {
	for _, tc := range []struct {
		link                               Link
		minLost, maxLost, minLate, maxLate int
	}{
		{Link{}, 0, 0, 0, 0},
		{Link{Loss: 1}, 1000, 1000, 0, 0},
		{Link{Loss: 0.2}, 150, 250, 0, 0},
		{Link{Delay: time.Second, Jitter: time.Second}, 0, 0, 1000, 1000},
		{Link{Delay: time.Second, Reorder: 0.3}, 0, 0, 650, 750},
	} {
		w := &network{random: rand.New(rand.NewPCG(1, 1))}
		w.links[0][2] = tc.link
		lost, late := 0, 0
		for range 1000 {
			delay, dropped := w.fate(0, 2)
			if dropped {
				lost++
			} else if delay > 0 {
				late++
			}
			if delay > tc.link.Delay+tc.link.Jitter {
				t.Errorf("%+v: delay %s", tc.link, delay)
			}
			if delay, dropped := w.fate(2, 0); delay != 0 || dropped {
				t.Fatal("the link in the other direction changed too")
			}
		}
		if lost < tc.minLost || lost > tc.maxLost || late < tc.minLate || late > tc.maxLate {
			t.Errorf("%+v: %d of 1000 packets lost, %d late", tc.link, lost, late)
		}
	}
}
