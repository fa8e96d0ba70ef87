package redisapi

import (
	"errors"
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/intake"
)

// writeValues executes the writes of the batch. If the node refuses new keys, it takes their locks out, and executes the rest.
// Many requests can share a connection, and one whose result is not stored would run again.
func (c *conn) writeValues() ([]onced.ValueResult, error) {
	r := onced.WriteValuesRequest{Tenant: c.tenant, Scope: c.database, Writes: c.writes, MaxKeys: c.server.MaxKeys}
	results, err := c.server.Values.WriteValues(c.server.ctx, r)
	refused, ok := errors.AsType[intake.RefusedLocks](err)
	if !ok {
		return results, err
	}
	first := 0
	for i, command := range c.commands {
		if command.refusal == nil && refused.Covers(c.writes[first]) { // Such a command has only one write.
			c.commands[i] = batched{command: command.command, refusal: err}
		}
		first += command.count
	}
	if c.writes = slices.DeleteFunc(c.writes, refused.Covers); len(c.writes) == 0 {
		return nil, err
	}
	return c.writeValues()
}
