package seat

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/cluster/peer"
)

const (
	pathPresence = "/seat/presence"
	pathHello    = "/bootstrap/hello" // Older releases have only this call. Its response has the first fields of a presence.
)

// Link connects a node to the others. [peer.Port] implements it.
type Link interface {
	CallAny(ctx context.Context, addr, path string, request []byte) ([]byte, error)
	HandleAny(path string, h peer.Handler)
	SetMoved(addrByID map[raft.ServerID]string)
	SuspendRaft()
}

// state says whether a process takes part in Raft. It is "" for older releases, which always do.
type state string

const (
	starting state = "starting" // has not decided yet
	seated   state = "seated"
	held     state = "held"
)

// presence describes a process. It is both the request and the response of the call.
type presence struct {
	ClusterID string        `json:"cluster_id"`
	ServerID  raft.ServerID `json:"server_id"`
	Address   string        `json:"address"` // as advertised

	Process string   `json:"process,omitempty"` // random for each start
	State   state    `json:"state,omitempty"`
	From    []string `json:"from,omitempty"`    // the addresses that it is moving from
	CopyOf  string   `json:"copy_of,omitempty"` // see store.AddressRecord

	// Ticket is new in a response. A request returns the last one, which proves that the caller was running at that time.
	Ticket ticket `json:"ticket,omitzero"`

	// Only responses of nodes that take part in Raft have these fields.
	CallerAt string `json:"caller_at,omitempty"` // where this node sends Raft's messages for the caller's server ID
	Applied  uint64 `json:"applied,omitempty"`   // the membership behind CallerAt is at least as new as this entry
}

// ticket is a time on the monotonic clock of a process.
type ticket struct {
	Process string        `json:"process"`
	At      time.Duration `json:"at"`
}

// exchange sends a presence to addr and returns that of the node there.
func exchange(ctx context.Context, link Link, addr string, own presence) (p presence, err error) {
	request, err := json.Marshal(own)
	if err != nil {
		return p, err
	}
	response, err := link.CallAny(ctx, addr, pathPresence, request)
	if status := (*peer.StatusError)(nil); errors.As(err, &status) && status.Code == http.StatusNotFound {
		response, err = link.CallAny(ctx, addr, pathHello, []byte("{}"))
	}
	if err != nil {
		return p, err
	}
	err = json.Unmarshal(response, &p)
	return p, err
}
