package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/store"
)

// pathLoss takes a lossReport in JSON.
const pathLoss = "/cluster/loss"

const lossInterval = time.Second

// lossReport is what a node with lost entries tells the members.
type lossReport struct {
	From raft.ServerID `json:"from"`
	Lost lostNote      `json:"lost"`
}

// lossReports remembers the members that have entries which the cluster has lost. Otherwise, such a member would look like
// any other once it is stopped, and an operator would replace it.
type lossReports struct {
	mu   sync.Mutex
	dir  *store.Dir
	byID map[raft.ServerID]lostNote
}

// open reads the reports that the data directory has.
func (l *lossReports) open(dir *store.Dir) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.dir = dir
	if err := dir.ReadNote(store.NoteLossReports, &l.byID); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// receive handles pathLoss.
func (l *lossReports) receive(_ context.Context, request []byte) ([]byte, error) {
	var report lossReport
	if err := json.Unmarshal(request, &report); err != nil {
		return nil, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, known := l.byID[report.From]; known {
		return nil, nil
	}
	all := map[raft.ServerID]lostNote{report.From: report.Lost}
	maps.Copy(all, l.byID)
	if err := l.dir.WriteNote(store.NoteLossReports, all); err != nil {
		return nil, err
	}
	l.byID = all
	return nil, nil
}

// of returns the finding that a member has reported, or none.
func (l *lossReports) of(id raft.ServerID) []admin.Finding {
	l.mu.Lock()
	defer l.mu.Unlock()
	if lost, ok := l.byID[id]; ok {
		return []admin.Finding{{Kind: admin.FindingLostEntries, Text: lost.describe(peer.NodeName(id))}}
	}
	return nil
}

// members returns those that have reported lost entries.
func (l *lossReports) members() (ids []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for id := range l.byID {
		ids = append(ids, string(id))
	}
	return ids
}

// refuseHiding returns the refusal to remove a member with lost entries.
func refuseHiding(name string) error {
	return admin.MembershipErrorf(http.StatusConflict, "node %s has keys that the cluster has lost, and nothing would report that "+
		"after its removal: first follow docs/backup.md#bring-back-lost-keys, and then remove it with force", name)
}

// announceLoss tells the other members about this node's lost entries, until it stops. Some of them may be down now.
func (n *Node) announceLoss() {
	request, _ := json.Marshal(lossReport{n.serverID, *n.lost.Load()}) // It cannot fail.
	for ok := true; ok; ok = sleep(n.ctx, lossInterval) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(n.ctx), lossInterval)
		others := n.otherMembers()
		replies := n.callAll(ctx, others, pathLoss, request)
		for range others {
			<-replies
		}
		cancel()
	}
}

// openGapsForLosses opens a gap for each member that reports lost keys. It runs on the leader.
func (n *Node) openGapsForLosses(ctx context.Context) {
	every(ctx, lossInterval/10, func() {
		for _, member := range n.losses.members() {
			meta := n.table.Meta()
			hasGap := meta.Routes != nil && slices.Contains(meta.Routes.Losses, member)
			if hasGap || !n.hasMinLevel() {
				continue
			}
			if n.writeCommand(ctx, fsm.RoutesCommand(&command.ChangeRoutes{LostKeysOf: member})) == nil {
				n.log.Warn("the cluster has a gap, because it has lost keys: routes with a lookup ask their service before they run a key")
			}
		}
	})
}
