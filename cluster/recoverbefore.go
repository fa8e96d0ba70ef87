package cluster

import (
	"fmt"

	"github.com/onced/onced/cluster/bootstrap"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/routelist"
)

// planDiscard plans a recovery without the entries from an index on.
func (r *Recovery) planDiscard(index uint64) error {
	mark, err := r.dir.OpenCommitMark()
	if err != nil {
		return err
	}
	defer mark.Close()
	applied, _ := mark.Get() // The table has lost its latest entries when the node stopped.
	applied = max(applied, r.Plan.Applied)
	last := r.Plan.LastIndex
	if routes := r.dir.Table().Meta().Routes; routes != nil && routes.Gap == (routelist.Gap{Cause: routelist.GapRecover}) {
		last = max(last, applied+1) // An interrupted recovery may have deleted the log.
	}
	if index <= max(applied, 1) || index > last {
		return bootstrap.Refusef("--before is %d, but this node has applied all entries up to %d, and its log ends at %d; "+
			"pass the entry that its error names", index, applied, r.Plan.LastIndex)
	}
	r.Plan.Discarded = r.Plan.LastIndex + 1 - index
	return nil
}

// describeCall returns the kind of a command and its key, if it has one.
func describeCall(c *command.Command) string {
	message := c.ProtoReflect()
	kind := message.WhichOneof(message.Descriptor().Oneofs().ByName("kind"))
	call, ok := message.Get(kind).Message().Interface().(interface{ GetId() *command.ID })
	if !ok {
		return kind.TextName()
	}
	id := call.GetId()
	return fmt.Sprintf("%s: tenant %q, scope %q, key %q", kind.Name(), id.GetTenant(), id.GetScope(), id.GetKey())
}
