//go:build linux

package nemesis

import (
	"slices"
	"testing"
	"time"

	"github.com/onced/onced/lab/chaos/cluster"
	"github.com/onced/onced/lab/chaos/history"
)

func TestPeriodOfFaults(t *testing.T) {
	type nodes = []*cluster.Node
	type situations = []history.Situation
	lead, a, b := &cluster.Node{}, &cluster.Node{}, &cluster.Node{}
	on := func(n ...*cluster.Node) effect { return effect{nodes: n} }
	slow := func(s history.Situation, n ...*cluster.Node) effect {
		return effect{nodes: n, situation: s, syncDelay: time.Second}
	}
	bridge, repaired := effect{links: bothWays(lead, a)}, situations{history.Repaired}
	for name, tc := range map[string]struct {
		effects []effect
		ended   *cluster.Node
		want    situations
		delay   time.Duration
	}{
		"the leader":                  {effects: []effect{on(lead)}, ended: lead, want: situations{history.LeaderFails}},
		"a follower":                  {effects: []effect{on(a)}, want: situations{history.LeaderWorks}},
		"the gateway":                 {effects: []effect{on()}, want: situations{history.LeaderWorks}},
		"two nodes":                   {effects: []effect{on(lead), on(a)}, want: repaired},
		"another node has ended":      {effects: []effect{on(a)}, ended: b, want: repaired},
		"a bridge":                    {effects: []effect{bridge}, want: situations{history.BadLinks}},
		"a bridge without one end":    {effects: []effect{bridge, on(a)}, want: situations{history.BadLinks, history.LeaderWorks}},
		"a bridge without its middle": {effects: []effect{bridge, on(b)}, want: repaired},
		"one direction":               {effects: []effect{{links: []link{{lead, a}}}, on(b)}, want: repaired},
		"the other direction":         {effects: []effect{{links: []link{{a, lead}}}, on(b)}, want: repaired},
		"a slow leader":               {effects: []effect{slow(history.LeaderSlow, lead)}, want: situations{history.LeaderSlow}, delay: time.Second},
		"one node twice":              {effects: []effect{slow(history.LeaderSlow, lead), on(lead)}, want: situations{history.LeaderSlow, history.LeaderFails}},
		"a needed slow leader":        {effects: []effect{slow(history.SlowNeeded, lead)}, ended: a, want: situations{history.SlowNeeded}, delay: time.Second},
		"all disks":                   {effects: []effect{slow(history.AllSlow, lead, a, b)}, want: situations{history.AllSlow}, delay: time.Second},
	} {
		for k, e := range tc.effects {
			tc.effects[k].situation = (&injection{leader: lead}).situationOf(e)
		}
		running := slices.DeleteFunc(nodes{lead, a, b}, func(n *cluster.Node) bool { return n == tc.ended })
		p, begin := newPeriod(history.Fault{Begin: 1}, tc.effects, running, 2), int64(1)
		if tc.want[0] == history.Repaired {
			begin = 2
		}
		if !slices.Equal(p.Situations, tc.want) || p.Begin != begin || p.SyncDelay != tc.delay {
			t.Errorf("%s: %+v, want %q from %d with the delay %s", name, p, tc.want, begin, tc.delay)
		}
	}
}
