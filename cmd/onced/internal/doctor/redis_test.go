package doctor

import (
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/redistable"
)

// TestRefusedCommands examines a cluster in which n1 has no Redis port.
func TestRefusedCommands(t *testing.T) {
	f := healthy()
	examine := func() (c Check) {
		c.Level = Skipped
		f.checkRedis(&c)
		return c
	}
	if c := examine(); c.Level != Skipped || !strings.Contains(c.Summary, "no node reports") {
		t.Errorf("without lists: %+v", c)
	}
	for i, id := range []string{"n2", "n3"} {
		refused := redistable.RefusedCommand{Tenant: "shop", Command: "RPUSH", Reason: "unsupported command", Count: 2, LastAt: onced.Instant(2000 - 1000*i)}
		info := admin.MemberInfo{Redis: &redistable.RedisReport{Refused: []redistable.RefusedCommand{refused}}}
		f.AddFindings([]admin.ClusterStatus{{ClusterID: "a", NodeID: id, Members: []admin.Member{{ID: id, MemberInfo: info}}}})
	}
	const want = "n2 and n3 refused RPUSH of the tenant shop 4 times, last at 1970-01-01T00:00:02Z: unsupported command"
	if c := examine(); c.Level != Warning || len(c.Findings) != 1 || c.Findings[0].Problem != want {
		t.Errorf("got %+v", c)
	}
}
