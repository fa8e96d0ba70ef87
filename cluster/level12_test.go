package cluster_test

import (
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster"
	"github.com/onced/onced/fsm/routetable"
)

func TestGapStartAndDefaultTenantNeedTheirLevel(t *testing.T) {
	inVirtualTime(t, func(cfg *cluster.Config) {
		slowHeartbeats(cfg)
		if cfg.NodeID == "n3" {
			cfg.SetMaxLevel(11)
		}
	}, func(c *virtualCluster) {
		ctx, n := c.t.Context(), c.nodes[0]
		create := func(tenant string) error {
			token := &onced.APIToken{Name: tenant, Tenant: tenant, Roles: []string{"gateway"}}
			_, err := n.ChangeAPITokens(ctx, onced.APITokenChange{Create: token})
			return err
		}
		if err := create("default"); err != nil {
			c.t.Errorf("a token as in 1.1.0: %v", err)
		}
		for _, err := range []error{create("shop"), n.Routes().(routetable.Table).StartGaps(ctx, []string{"d"})} {
			if onced.CodeOf(err) != onced.CodeUnavailable || !strings.Contains(err.Error(), "needs feature level 12") {
				c.t.Errorf("got %v, want a refusal that names the level", err)
			}
		}
	})
}
