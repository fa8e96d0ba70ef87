package seat

import (
	"slices"
	"testing"

	"github.com/hashicorp/raft"
)

// TestTwins checks that a late message of a process that has ended does not look like a copy.
func TestTwins(t *testing.T) {
	old, restarted := presence{ServerID: "n1/a", Process: "old"}, presence{ServerID: "n1/a", Process: "new"}
	s := sightings{}
	s.add(old, 0, 1)
	s.add(restarted, 0, 5)
	s.add(restarted, 5, 6)
	s.add(old, 1, 7)
	if _, _, ok := s.twins("n1/a"); ok {
		t.Error("a restart counts as two processes")
	}
	s.add(old, 7, 8)
	if _, _, ok := s.twins("n1/a"); !ok {
		t.Error("two processes that have run at the same time are not noticed")
	}
}

// TestSwap checks that members swap their addresses without a membership that Raft would refuse.
func TestSwap(t *testing.T) {
	g := &Guard{cfg: Config{ServerID: "n1/a", Addr: "b:1"}, moved: map[raft.ServerID]presence{"n2/b": {Address: "a:1"}}}
	members := []raft.Server{{ID: "n1/a", Address: "a:1"}, {ID: "n2/b", Address: "b:1"}}
	for range 3 {
		m, ok := g.NextChange(members)
		if !ok {
			break
		}
		members[slices.IndexFunc(members, func(o raft.Server) bool { return o.ID == m.ID })] = m
		if members[0].Address == members[1].Address {
			t.Fatalf("got an address twice: %v", members)
		}
	}
	if _, more := g.NextChange(members); more || members[0].Address != "b:1" || members[1].Address != "a:1" {
		t.Errorf("got %v", members)
	}
}
