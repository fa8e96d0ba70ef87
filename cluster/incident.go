package cluster

import (
	"context"
	"encoding/json"
	"errors"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster/internal/keys"
	"github.com/onced/onced/fsm/replicas"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/redistable"
)

// errUndecided is why a leader sends no snapshot during an undecided incident. The receiver would vote for the leader's
// table without having applied the log itself, and its own table may be the only intact one.
var errUndecided = errors.New("no node gets a copy of the table while tables differ without a majority; see " + replicas.Guide)

// loadIncident reads the incident from the table, and reports it.
func (n *Node) loadIncident() {
	id := replicas.IncidentID
	read, err := n.table.ReadValues(redistable.ReadValuesRequest{Tenant: id.Tenant, Scope: id.Scope, Keys: []string{string(id.Key)}})
	if err != nil {
		n.log.Warn("reading the incident", "error", err)
		return
	}
	var incident *replicas.Incident
	if value := read.Values[0]; value != nil {
		incident = new(replicas.Incident)
		_ = json.Unmarshal(value.Data, incident) // An incident whose details were erased is still one.
	}
	n.incident.Store(incident)
	n.findings.Set(admin.FindingTablesDiffer, incident.Finding())
}

// writeIncident replaces the incident on all nodes. nil clears it.
func (n *Node) writeIncident(ctx context.Context, incident *replicas.Incident) error {
	id := replicas.IncidentID
	write := redistable.ValueWrite{Key: string(id.Key), Action: redistable.DeleteValue}
	if incident != nil {
		write.Action = redistable.SetValue
		write.Data, _ = json.Marshal(incident) // It cannot fail.
	}
	request := redistable.WriteValuesRequest{Tenant: id.Tenant, Scope: id.Scope, Writes: []redistable.ValueWrite{write}}
	_, err := n.WriteValues(ctx, request)
	return err
}

// ClearIncident ends the finding admin.FindingTablesDiffer on all nodes, and describes the incident. It returns "" if there was none,
// and a problem while the tables differ without a majority.
func (n *Node) ClearIncident(ctx context.Context) (string, error) {
	if _, err := n.waitForLeaderIndex(ctx); err != nil {
		return "", keys.Unavailable(err)
	}
	incident := n.incident.Load()
	switch {
	case incident == nil:
		return "", nil
	case incident.Undecided:
		return "", onced.Problemf(onced.CodeInvalidRequest, "the incident cannot be cleared yet: %s", incident.Finding())
	}
	return incident.String(), n.writeIncident(ctx, nil)
}

// endReplays deletes the log's first entry after a majority has decided an incident, so that new members get a snapshot.
// By applying the whole log, they would build an intact table, and stop at the verdict of a damaged majority.
func (u *upkeep) endReplays() error {
	first, err := u.dir.Logs().FirstIndex()
	if incident := u.incident(); first != 1 || incident == nil || incident.Disputes(u.nodeID) {
		return err
	}
	return u.trimLog(1)
}
