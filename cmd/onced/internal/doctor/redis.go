package doctor

import (
	"fmt"
	"time"

	"github.com/onced/onced/internal/redistable"
)

// checkRedis lists the commands that the Redis ports have refused.
func (f *Facts) checkRedis(c *Check) {
	var refused []refusedOnNodes
	var reporting []string
	for _, m := range f.Status.Members {
		if m.Redis == nil {
			continue
		}
		reporting = append(reporting, m.ID)
		for _, command := range m.Redis.Refused {
			refused = addRefused(refused, command, m.ID)
		}
	}
	var total uint64
	for i, r := range refused {
		total += r.Count
		fix := ""
		if i == len(refused)-1 { // It is the same for all.
			fix = "send such commands to a Redis server, with a separate connection, and keep keys and values within the limits in docs/redis.md; " +
				"this warning ends 24 hours after the last refusal, or when the node restarts"
		}
		c.add(Warning, r.String(), fix)
	}
	if len(reporting) > 0 {
		c.summarize("%s refused by %s", count(int(total), "command"), series(reporting))
	} else if len(f.Nodes) > 0 {
		c.Summary = "no node reports on a Redis port"
	}
}

// refusedOnNodes is the sum of a refused command over the nodes.
type refusedOnNodes struct {
	redistable.RefusedCommand
	nodes []string
}

func addRefused(list []refusedOnNodes, command redistable.RefusedCommand, node string) []refusedOnNodes {
	for i := range list {
		r := &list[i]
		if r.Tenant == command.Tenant && r.Command == command.Command && r.Reason == command.Reason && r.ScriptSHA1 == command.ScriptSHA1 {
			r.Count, r.LastAt, r.nodes = r.Count+command.Count, max(r.LastAt, command.LastAt), append(r.nodes, node)
			return list
		}
	}
	return append(list, refusedOnNodes{command, []string{node}})
}

func (r refusedOnNodes) String() string {
	text := fmt.Sprintf("%s refused %s of the tenant %s %s, last at %s: %s",
		series(r.nodes), r.Command, r.Tenant, count(int(r.Count), "time"), r.LastAt.Time().UTC().Format(time.RFC3339), r.Reason)
	if r.ScriptSHA1 != "" {
		text += ", with the SHA1 " + r.ScriptSHA1
	}
	if r.Script != "" {
		text += ": " + r.Script
	}
	return text
}
