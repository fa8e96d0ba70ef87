package bootstrap

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/store"
)

// memStorage is a Storage in memory.
type memStorage struct {
	mu  sync.Mutex
	id  *store.Identity
	err error // returned by SetIdentity
}

func (s *memStorage) Identity() (store.Identity, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.id == nil {
		return store.Identity{}, false
	}
	return *s.id, true
}

func (s *memStorage) SetIdentity(id store.Identity) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err == nil {
		s.id = &id
	}
	return s.err
}

// noLink is a Link without other nodes.
type noLink struct{}

func (noLink) Call(context.Context, string, string, []byte) ([]byte, error) {
	return nil, errors.New("no network")
}
func (noLink) HandleAny(string, peer.Handler) {}

// newAlone returns a Bootstrapper without a network.
func newAlone(cfg Config, hasState bool) (*Bootstrapper, error) {
	if cfg.ServerID == "" {
		cfg.ServerID = "n1/a"
	}
	cfg.Addr, cfg.Link, cfg.Logger = "n1:1", noLink{}, slog.New(slog.DiscardHandler)
	cfg.HasState, cfg.Members = func() bool { return hasState }, func() []raft.Server { return nil }
	return New(cfg)
}

func TestSettings(t *testing.T) {
	for _, tc := range []struct {
		name string
		cfg  Config
		want string
	}{
		{"cluster of one", Config{}, ""},
		{"three peers", Config{Peers: threePeers}, ""},
		{"join", Config{Join: "n2:1"}, ""},
		{"peers and join", Config{Peers: threePeers, Join: "n2:1"}, "set only one of them"},
		{"invalid name", Config{ServerID: "n 1/a"}, `node id "n 1"`},
		{"invalid join", Config{Join: "n2"}, "--join: address"},
		{"join itself", Config{Join: "n1:1"}, "the address of this node itself"},
		{"duplicate name", Config{Peers: []Peer{{"n1", "n1:1"}, {"n1", "n2:1"}}}, "contains node n1 twice"},
		{"duplicate address", Config{Peers: []Peer{{"n1", "n1:1"}, {"n2", "n1:1"}}}, "the same address, n1:1, for n1 and n2"},
		{"invalid address", Config{Peers: []Peer{{"n1", "n1:1"}, {"n2", "n2"}}}, "--peers: node n2: address"},
		{"invalid peer name", Config{Peers: []Peer{{"n1", "n1:1"}, {"n=2", "n2:1"}}}, `--peers: node id "n=2"`},
		{"without this node", Config{Peers: threePeers[1:]}, "does not include this node, n1"},
		{"another address", Config{Peers: []Peer{{"n1", "x:1"}, {"n2", "n2:1"}}}, "but the node advertises n1:1"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			_, err := newAlone(tc.cfg, false)
			var refused *RefusedError
			if tc.want == "" && err != nil || tc.want != "" && (!errors.As(err, &refused) || !strings.Contains(err.Error(), tc.want)) {
				t.Errorf("got the error %v, want %q", err, tc.want)
			}
		})
	}
}

func TestResume(t *testing.T) {
	for _, tc := range []struct {
		name      string
		phase     store.Phase
		hasState  bool
		cfg       Config
		refused   string
		bootstrap bool
		want      store.Phase // on disk afterwards
	}{
		{"member", store.PhaseMember, true, Config{Peers: threePeers}, "", false, store.PhaseMember},
		{"member without log", store.PhaseMember, false, Config{Peers: threePeers}, "its Raft log is gone", false, store.PhaseMember},
		{"another node", store.PhaseMember, true, Config{ServerID: "n2/a"}, "belongs to node n1 of cluster c, but --node-id is n2", false, store.PhaseMember},
		{"invited", store.PhaseInvited, false, Config{Peers: threePeers}, "", false, store.PhaseInvited},
		{"invited with log", store.PhaseInvited, true, Config{Peers: threePeers}, "", false, store.PhaseMember},
		{"creating with log", store.PhaseCreating, true, Config{Peers: threePeers}, "", false, store.PhaseMember},
		{"creating alone", store.PhaseCreating, false, Config{}, "", true, store.PhaseCreating},
		{"joining with log", store.PhaseJoining, true, Config{}, "", false, store.PhaseMember},
		{"joining without --join", store.PhaseJoining, false, Config{}, "start it with --join or --replace again", false, store.PhaseJoining},
		{"removed", store.PhaseRemoved, true, Config{}, "was removed from cluster c", false, store.PhaseRemoved},
		{"unknown phase", "dreaming", false, Config{}, `the phase "dreaming"`, false, "dreaming"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			s := &memStorage{id: &store.Identity{ClusterID: "c", NodeID: "n1", ServerID: "n1/a", Phase: tc.phase}}
			tc.cfg.Storage = s
			b, err := newAlone(tc.cfg, tc.hasState)
			if err != nil {
				t.Fatal(err)
			}
			got, err := b.Run(t.Context())
			var refused *RefusedError
			switch {
			case tc.refused != "":
				if !errors.As(err, &refused) || !strings.Contains(err.Error(), tc.refused) {
					t.Errorf("got the error %v, want %q", err, tc.refused)
				}
			case err != nil || got.ClusterID != "c" || len(got.Bootstrap) > 0 != tc.bootstrap:
				t.Errorf("got %+v, %v", got, err)
			}
			if s.id.Phase != tc.want {
				t.Errorf("got the phase %q on disk, want %q", s.id.Phase, tc.want)
			}
		})
	}
}

func TestClusterOfOne(t *testing.T) {
	s := new(memStorage)
	b, err := newAlone(Config{Storage: s}, false)
	if err != nil {
		t.Fatal(err)
	}
	got, err := b.Run(t.Context())
	if err != nil || len(got.ClusterID) != 32 || len(got.Bootstrap) != 1 || got.Bootstrap[0] != (raft.Server{ID: "n1/a", Address: "n1:1"}) {
		t.Fatalf("got %+v, %v", got, err)
	}
	if want := (store.Identity{ClusterID: got.ClusterID, NodeID: "n1", ServerID: "n1/a", Phase: store.PhaseCreating}); *s.id != want {
		t.Errorf("got %+v on disk before the bootstrap, want %+v", s.id, want)
	}
	if err := b.Settle(); err != nil || s.id.Phase != store.PhaseMember {
		t.Errorf("after Settle: got %+v, %v", s.id, err)
	}
}

func TestLogWithoutIdentity(t *testing.T) {
	b, err := newAlone(Config{Storage: new(memStorage)}, true)
	if err != nil {
		t.Fatal(err)
	}
	var refused *RefusedError
	if _, err := b.Run(t.Context()); !errors.As(err, &refused) || !strings.Contains(err.Error(), "no identity") {
		t.Errorf("got the error %v, want a refusal", err)
	}
}

// TestStorageError checks that an error of the disk is not a refusal, so that the process may be
// restarted.
func TestStorageError(t *testing.T) {
	full := errors.New("no space left on device")
	b, err := newAlone(Config{Storage: &memStorage{err: full}}, false)
	if err != nil {
		t.Fatal(err)
	}
	var refused *RefusedError
	if _, err := b.Run(t.Context()); !errors.Is(err, full) || errors.As(err, &refused) {
		t.Errorf("got the error %v, want %v", err, full)
	}
}
