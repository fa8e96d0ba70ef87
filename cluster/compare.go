package cluster

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster/internal/keys"
	"github.com/onced/onced/cluster/internal/propose"
	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/fsm/replicas"
	"github.com/onced/onced/store"
)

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
