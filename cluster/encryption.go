package cluster

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster/bootstrap"
	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/crypt"
)

// Each node encrypts its own files, but it must be able to read the snapshots and backups of all others. So the leader names the
// cluster's key in the log once all members have it, and admits no node without it. Each node then rewrites its files.

// keyPatience is how long the members may have different first keys before that is a problem. A rolling restart that waits for a
// healthy cluster must get through.
const keyPatience = 15 * time.Minute

// keyState is what a node knows about the keys of its files.
type keyState struct {
	scanning sync.Mutex // held while files is replaced
	files    atomic.Pointer[fileKeys]
}

// fileKeys is the result of a look at all files, which is too slow for each status.
type fileKeys struct {
	table string   // its Generation
	write crypt.ID // the key for new data at that time
	inUse []crypt.ID
}

// scanKeys updates n.keys.
func (n *Node) scanKeys() error {
	n.keys.scanning.Lock()
	defer n.keys.scanning.Unlock()
	found := fileKeys{table: n.table.Generation()}
	_, found.write = n.dir.Keys()
	var err error
	if found.inUse, err = n.dir.KeysInUse(); err == nil {
		n.keys.files.Store(&found)
	}
	return err
}

// scannedKeys returns the keys of the files. If they may have changed since scanKeys, it returns all that they can be, and false.
func (n *Node) scannedKeys() (inUse []crypt.ID, exact bool) {
	ring, write := n.dir.Keys()
	if f := n.keys.files.Load(); f != nil && f.write == write && f.table == n.table.Generation() {
		return f.inUse, true
	}
	inUse = []crypt.ID{crypt.None}
	for _, key := range ring {
		inUse = append(inUse, key.ID())
	}
	return inUse, false
}

// describeKeys returns nil for a node without a key file.
func (n *Node) describeKeys(described *onced.MemberEncryption) *onced.MemberEncryption {
	ring, _ := n.dir.Keys()
	if len(ring) == 0 {
		return nil
	}
	e := &onced.MemberEncryption{Keys: ring.IDs(), Backups: n.dir.KeptBackups()}
	if described != nil {
		e.Backups = append(e.Backups, described.Backups...)
	}
	inUse, _ := n.scannedKeys()
	for _, id := range inUse {
		e.InUse = append(e.InUse, string(id))
	}
	return e
}

// SetEncryptionKeys replaces Config.EncryptionKeys. It keeps the old ones if the node's files or the cluster need one of them.
func (n *Node) SetEncryptionKeys(ring crypt.Ring) error {
	if n.caughtUp.Load() {
		if _, err := ring.Require(crypt.ID(n.table.Meta().AtRest.KeyID), "the cluster"); err != nil {
			return err
		}
	}
	return n.dir.SetKeys(ring)
}

// refusePlainNode returns an error if this node has no keys, although its cluster encrypts its files.
func (n *Node) refusePlainNode() error {
	if ring, _ := n.dir.Keys(); len(ring) == 0 {
		if _, err := ring.Require(crypt.ID(n.table.Meta().AtRest.KeyID), "the cluster"); err != nil {
			return bootstrap.Refusef("%w", err)
		}
	}
	return nil
}

// useClusterKey makes the cluster's key that of new data. A node that is still catching up may see an outdated one.
func (n *Node) useClusterKey() error {
	if !n.caughtUp.Load() {
		return nil
	}
	return n.dir.UseKey(crypt.ID(n.table.Meta().AtRest.KeyID))
}

// keepEncrypted makes sure that all of this node's files have the cluster's key.
func (n *Node) keepEncrypted(r *raft.Raft) error {
	if err := n.refusePlainNode(); err != nil {
		n.fail(err)
		return err
	}
	if ring, _ := n.dir.Keys(); len(ring) == 0 {
		return nil
	}
	if err := n.useClusterKey(); err != nil {
		return err
	}
	_, write := n.dir.Keys()
	if _, exact := n.scannedKeys(); !exact {
		if err := n.scanKeys(); err != nil {
			return err
		}
	}
	if inUse, _ := n.scannedKeys(); write == crypt.None || slices.Equal(inUse, []crypt.ID{write}) {
		return nil
	}
	start := time.Now()
	n.log.Info("encrypting the older files", "key", write)
	copies, _, err := n.dir.Copies()
	if err != nil {
		return err
	}
	if err := n.table.Encrypt(n.ctx, func(doing string) { n.purger.doing.Set(doing) }); err != nil {
		return err
	}
	if n.dir.LogHasOtherKeys() {
		last, err := n.dir.Logs().StartSegment()
		if err == nil {
			err = n.trimLog(r, last)
		}
		if err != nil {
			return err
		}
	}
	if err := n.awaitCopies(copies); err != nil {
		return err
	}
	n.log.Info("encrypted the older files", "key", write, "duration", time.Since(start).Round(time.Millisecond))
	return n.scanKeys()
}

// agreeOnKey lets a key take over as soon as it is the first one on all members.
func (n *Node) agreeOnKey(ctx context.Context) {
	defer n.findings.Set(onced.FindingEncryption, "")
	var waitingSince, asked time.Time
	every(ctx, upkeepInterval, func() {
		current := n.table.Meta().AtRest.KeyID
		ring, _ := n.dir.Keys()
		if string(ring.First().ID()) == current && time.Since(asked) < time.Minute { // No key can take over, so there is no hurry.
			return
		}
		asked = time.Now()
		next, waiting := onced.NextEncryptionKey(n.membersWithKeys(ctx), current)
		if waiting == "" || waitingSince.IsZero() {
			waitingSince = time.Now()
		}
		if time.Since(waitingSince) < keyPatience {
			waiting = ""
		}
		n.findings.Set(onced.FindingEncryption, waiting)
		if next == "" || next == current || n.featureLevel() < fsm.SecretsLevel {
			return
		}
		// No member can be added between the calls and the change. After an error, the loop tries again.
		_ = n.changeMembers(ctx, func(*raft.Raft) error {
			if again, _ := onced.NextEncryptionKey(n.membersWithKeys(ctx), current); again != next {
				return nil
			}
			n.log.Info("a new encryption key takes over, because all members have it", "key", next)
			return n.writeCommand(ctx, fsm.UseKeyCommand(current, next))
		})
	})
}

// membersWithKeys returns the members as far as onced.NextEncryptionKey needs them.
func (n *Node) membersWithKeys(ctx context.Context) (members []onced.Member) {
	for name, s := range n.memberStates(ctx) {
		m := onced.Member{ID: name, MemberInfo: s.MemberInfo}
		if s.down {
			m.Role = "down"
		}
		members = append(members, m)
	}
	return members
}

// joinKeys returns this node's keys for bootstrap.JoinRequest.
func (n *Node) joinKeys() string {
	ring, _ := n.dir.Keys()
	return strings.Join(ring.IDs(), ",")
}

// checkJoinKeys refuses a node that would store the cluster's data without encryption, or could not read it.
func (n *Node) checkJoinKeys(req memberRequest) error {
	key := n.table.Meta().AtRest.KeyID
	if key == "" || slices.Contains(strings.Split(req.Keys, ","), key) {
		return nil
	}
	has := "no --encryption-key-file"
	if req.Keys != "" {
		has = fmt.Sprintf("only %.200s", req.Keys)
	}
	return onced.MembershipErrorf(http.StatusConflict, "the cluster is encrypted with the key %s, but node %s has %s: "+
		"give it the key file of the other members", key, peer.NodeName(req.ID), has)
}
