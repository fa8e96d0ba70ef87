package cluster

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster/internal/keys"
	"github.com/onced/onced/cluster/internal/propose"
	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/fsm/replicas"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/redistable"
	"github.com/onced/onced/store"
)

// After a write, the leader writes a mark to the log, at which each node saves its checksum. It then asks the voters for
// their last marks until all of them have agreed. If they differ, it stores an incident. If a majority agrees, it also
// writes a verdict, at which the other nodes stop.

const (
	checksumInterval = time.Second
	// On a slow disk, a mark delays the next write. So the pause after it is markPauseFactor times as long as it took, up to maxMarkPause.
	markPauseFactor = 20
	maxMarkPause    = 10 * time.Second
)

// checksums compares the voters' checksums while its node leads, and reports the node's own to other leaders.
type checksums struct {
	node     *Node
	nextMark time.Time // used only by compare

	// undecidedMark is the leader's mark while its incident is undecided, or 0. A node that lags lacks the incident in its own table.
	undecidedMark atomic.Uint64
}

// isUndecided reports whether this node must refuse new keys, because the tables differ without a majority.
func (c *checksums) isUndecided() bool {
	return c.node.incident.Load().IsUndecided() || c.node.applier.index.load() < c.undecidedMark.Load()
}

// compare runs on the leader.
func (c *checksums) compare(ctx context.Context) {
	tally := new(replicas.Tally)
	every(ctx, checksumInterval, func() {
		if err := c.compareOnce(ctx, tally); err != nil {
			c.node.log.Debug("comparing checksums", "error", err)
		}
	})
}

func (c *checksums) compareOnce(ctx context.Context, tally *replicas.Tally) error {
	n := c.node
	incident := n.incident.Load()
	began := onced.Instant(n.table.Meta().Clock)
	// While an incident is undecided, the mark stays the same, so that a slow voter reaches it and decides.
	isStale := n.applier.written.Load() >= tally.Last() && !incident.IsUndecided()
	start := time.Now()
	isDue := isStale && start.After(c.nextMark)
	if isDue || tally.Last() == 0 {
		if err := n.writeCommand(ctx, &command.Command{Kind: &command.Command_ChecksumMark{}}); err != nil {
			return err
		}
		c.nextMark = start.Add(min(markPauseFactor*time.Since(start), maxMarkPause))
	}
	own := c.lastMark()
	tally.Add(own, began)
	others := n.otherVoters()
	isUnchecked := func(m raft.Server) bool { return !tally.HasAgreed(peer.NodeName(m.ID)) }
	if !slices.ContainsFunc(others, isUnchecked) && !incident.IsUndecided() {
		return nil
	}
	reports := c.callVoters(ctx, others, own.Index)
	reports[n.cfg.NodeID] = own
	result := tally.Count(reports, len(others)+1)
	// The incident comes first, because the verdict can stop this node.
	if next := incident.With(result, onced.Instant(n.table.Meta().Clock)); next != nil {
		message := "tables differ; the minority stops" // Operators have alerts for these texts.
		if next.Undecided {
			message = "tables differ and no majority agrees"
		}
		n.log.Error(message, "entry", own.Index, "incident", next.String())
		if err := n.writeIncident(ctx, next); err != nil {
			return err
		}
	}
	needsVerdict := len(result.Outvoted) > 0 || incident.IsUndecided()
	if !needsVerdict || result.Majority == nil {
		return nil
	}
	verdict := &command.ChecksumVerdict{MarkIndex: own.Index, History: result.Majority.Checksum}
	return n.writeCommand(ctx, &command.Command{Kind: &command.Command_ChecksumVerdict{ChecksumVerdict: verdict}})
}

func (c *checksums) lastMark() replicas.Mark {
	meta := c.node.table.Meta()
	return replicas.Mark{Index: meta.MarkIndex, Checksum: meta.MarkHistory}
}

// callVoters returns the last marks of the voters that respond.
func (c *checksums) callVoters(ctx context.Context, voters []raft.Server, mark uint64) map[string]replicas.Mark {
	n := c.node
	ctx, cancel := context.WithTimeout(ctx, 2*n.cfg.ElectionTimeout)
	defer cancel()
	called, undecidedMark := voters, uint64(0)
	if n.incident.Load().IsUndecided() { // Learners must refuse new keys too.
		called, undecidedMark = n.otherMembers(), mark
	}
	replies := n.callAll(ctx, called, pathChecksum, appendVarints(nil, mark, n.servingTerm.Load(), undecidedMark))
	reports := map[string]replicas.Mark{}
	for range called {
		r := <-replies
		checksum, size := protowire.ConsumeFixed64(r.body)
		if r.err != nil || size < 0 || !slices.Contains(voters, r.from) {
			continue
		}
		if index, err := parseVarints(r.body[size:], 1); err == nil {
			reports[peer.NodeName(r.from.ID)] = replicas.Mark{Index: index[0], Checksum: checksum}
		}
	}
	return reports
}

// handle takes the index of a mark, the leader's term, and undecidedMark. It waits a moment for the
// mark, and returns the checksum and the index of this node's last one.
func (c *checksums) handle(ctx context.Context, request []byte) ([]byte, error) {
	n := c.node
	v, err := parseVarints(request, 3)
	if err != nil {
		return nil, err
	}
	// A node that does not follow this leader may have other entries at the same indexes.
	if leader, _ := n.leader.Get(); leader.Name == "" || leader.Term != v[1] || n.activeRaft() == nil {
		return nil, propose.ErrNoLeader
	}
	c.undecidedMark.Store(v[2])
	ctx, cancel := context.WithTimeout(ctx, n.cfg.ElectionTimeout)
	defer cancel()
	_ = n.applier.index.wait(ctx, v[0]) // An earlier mark can be compared too.
	mark := c.lastMark()
	return appendVarints(protowire.AppendFixed64(nil, mark.Checksum), mark.Index), nil
}

// hasWrite reports whether an entry has a command other than those that an idle cluster and the comparison write.
func hasWrite(e *command.Entry) bool {
	return slices.ContainsFunc(e.Commands, func(c *command.Command) bool {
		switch c.Kind.(type) {
		case *command.Command_Tick, *command.Command_ChecksumMark, *command.Command_ChecksumVerdict:
			return false
		}
		return true
	})
}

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

// pathRange takes a rangeRequest, and returns a replicas.Range, both in JSON.
const pathRange = "/cluster/range"

// rangeTimeout is how long a member can take to catch up and read a range, before it is left out.
const rangeTimeout = 5 * time.Second

type rangeRequest struct {
	From  []byte `json:"from"`
	Index uint64 `json:"index"` // the table must have this log entry
}

// position is the content of a comparison's cursor.
type position struct {
	From    []byte   `json:"from"`
	Total   int      `json:"total"`   // as counted for the first range
	Without []string `json:"without"` // the members that have failed to respond, and are not asked again
}

// parsePosition decodes a cursor. "" is the beginning of the table.
func parsePosition(cursor string) (at position, _ error) {
	if cursor == "" {
		return at, nil
	}
	data, err := base64.RawURLEncoding.DecodeString(cursor)
	if err != nil || json.Unmarshal(data, &at) != nil {
		return at, onced.Problemf(onced.CodeInvalidRequest, "the cursor %.80q is not from a comparison", cursor)
	}
	return at, nil
}

// CompareTables compares what the members store in one short range of keys. The cursor is "" or that of the previous page.
// It needs no leader, and changes nothing. Its errors are *onced.Problem.
func (n *Node) CompareTables(ctx context.Context, cursor string) (replicas.Page, error) {
	at, err := parsePosition(cursor)
	if err != nil {
		return replicas.Page{}, err
	}
	read := func(index uint64) (map[string]replicas.Range, error) { return n.readRanges(ctx, &at, index) }
	page, end, err := replicas.Compare(read, n.applier.index.load(), nameKey)
	if err != nil {
		return page, keys.Unavailable(err)
	}
	page.LeftOut = append([]string{}, at.Without...)
	page.Total = max(page.Total, at.Total)
	if end != nil {
		data, _ := json.Marshal(position{From: end, Total: page.Total, Without: at.Without}) // It cannot fail.
		page.NextCursor = base64.RawURLEncoding.EncodeToString(data)
	}
	return page, nil
}

// readRanges reads a range on each member, and adds those that fail to the cursor.
func (n *Node) readRanges(ctx context.Context, at *position, index uint64) (map[string]replicas.Range, error) {
	callCtx, cancel := context.WithTimeout(ctx, rangeTimeout)
	defer cancel()
	request, _ := json.Marshal(rangeRequest{at.From, index}) // It cannot fail.
	isLeftOut := func(m raft.Server) bool { return slices.Contains(at.Without, peer.NodeName(m.ID)) }
	others := slices.DeleteFunc(n.otherMembers(), isLeftOut)
	replies := n.callAll(callCtx, others, pathRange, request)
	ranges := map[string]replicas.Range{}
	add := func(name string, body []byte, err error) {
		var r replicas.Range
		if err == nil && json.Unmarshal(body, &r) == nil {
			ranges[name] = r
		} else {
			at.Without = append(at.Without, name)
		}
	}
	if !slices.Contains(at.Without, n.cfg.NodeID) {
		body, err := n.handleRange(callCtx, request)
		add(n.cfg.NodeID, body, err)
	}
	for range others {
		r := <-replies
		add(peer.NodeName(r.from.ID), r.body, r.err)
	}
	if len(ranges) == 0 {
		return nil, fmt.Errorf("no member has read its table: %s", strings.Join(at.Without, ", "))
	}
	return ranges, ctx.Err() // If the call has ended, the members are not at fault.
}

func (n *Node) handleRange(ctx context.Context, body []byte) ([]byte, error) {
	var request rangeRequest
	if err := json.Unmarshal(body, &request); err != nil {
		return nil, err
	}
	if n.activeRaft() == nil { // Its indexes may belong to another history.
		return nil, propose.ErrNoLeader
	}
	if err := n.applier.index.wait(ctx, request.Index); err != nil {
		return nil, err
	}
	r, err := n.table.ReadRange(request.From)
	if err != nil {
		return nil, err
	}
	return json.Marshal(r)
}

// nameKey returns the tenant, the scope, and the key that onced keys shows for a key of the table.
func nameKey(key []byte) replicas.Difference {
	id, isValue := store.NameKey(key)
	if isValue {
		id = keys.MarkerID(id)
	}
	return replicas.Difference{Tenant: id.Tenant, Scope: id.Scope, Key: string(id.Key)}
}
