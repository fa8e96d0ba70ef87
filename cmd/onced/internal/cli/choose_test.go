package cli

import (
	"encoding/json"
	"fmt"
	"os"
	"testing"

	"github.com/onced/onced/internal/remote"
	"github.com/onced/onced/internal/wire"
)

// TestChoiceFollowsVectors checks the first step of each case of the clients, because a command chooses only once.
func TestChoiceFollowsVectors(t *testing.T) {
	data, err := os.ReadFile("../../../../clients/vectors/clusters.json")
	if err != nil {
		t.Fatal(err)
	}
	var vectors struct {
		Cases []struct {
			Name  string
			Pin   string `json:"cluster_id"`
			Steps []struct {
				Nodes [][]struct {
					Cluster string
					Members int
				}
				Cluster string
			}
		}
	}
	if err := json.Unmarshal(data, &vectors); err != nil || len(vectors.Cases) == 0 {
		t.Fatalf("found %d cases, error %v", len(vectors.Cases), err)
	}
	for _, c := range vectors.Cases {
		step, s := c.Steps[0], Survey{Pin: c.Pin}
		for i, nodes := range step.Nodes {
			calls := 0
			s.seen = append(s.seen, remote.Sample(nil, func() wire.Identity {
				if calls++; len(nodes) == 0 {
					return wire.Identity{}
				}
				return wire.Identity(nodes[(calls-1)%len(nodes)])
			}))
			s.Nodes, s.Errs = append(s.Nodes, NodeAPI{URL: fmt.Sprint(i)}), append(s.Errs, os.ErrPermission)
		}
		if step.Cluster == "mock" { // It names no cluster.
			step.Cluster = ""
		}
		if got, _ := s.Choose(); got != step.Cluster {
			t.Errorf("%s: got the cluster %q, want %q", c.Name, got, step.Cluster)
		}
	}
}
