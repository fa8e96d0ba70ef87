package cluster

import (
	"context"
	"errors"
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

// keyState is what a node knows about its keys.
type keyState struct {
	// inFile has the keys of the key file. The data directory also keeps those that were removed from it since the start.
	inFile atomic.Pointer[crypt.Ring]
	kept   atomic.Pointer[[]onced.BackupsFor] // see store.Dir.KeptBackups

	scanning sync.Mutex // held while used is replaced
	used     atomic.Pointer[usedKeys]
}

// usedKeys is the result of a look at all files, which is too slow for each status.
type usedKeys struct {
	table string   // its Generation
	write crypt.ID // the key for new data at that time
	ids   []crypt.ID
}

// keyFile returns the keys of the node's key file.
func (n *Node) keyFile() crypt.Ring {
	if ring := n.keys.inFile.Load(); ring != nil {
		return *ring
	}
	return n.cfg.EncryptionKeys
}

// scanKeys finds out which keys the node's files need, and reports those that it would lack after a restart.
func (n *Node) scanKeys() error {
	n.keys.scanning.Lock()
	defer n.keys.scanning.Unlock()
	found := usedKeys{table: n.table.Generation()}
	_, found.write = n.dir.Keys()
	var err error
	if found.ids, err = n.dir.KeysInUse(); err != nil {
		return err
	}
	n.keys.used.Store(&found)
	problem := ""
	for _, id := range found.ids {
		if id != crypt.None && n.keyFile().Find(id) == nil {
			problem = fmt.Sprintf("the files of %s need the encryption key %s, which is no longer in its key file, so it could not start again: "+
				"add that key as a later line, and send SIGHUP; if it is lost, stop no node, and give all of them the same new key, "+
				"with which they rewrite their files", n.cfg.NodeID, id)
		}
	}
	n.findings.Set(onced.FindingMissingKey, problem)
	return nil
}

// scannedKeys returns the keys of the files. If they may have changed since scanKeys, it returns all that they can be, and false.
func (n *Node) scannedKeys() (ids []crypt.ID, exact bool) {
	ring, write := n.dir.Keys()
	if used := n.keys.used.Load(); used != nil && used.write == write && used.table == n.table.Generation() {
		return used.ids, true
	}
	ids = []crypt.ID{crypt.None}
	for _, key := range ring {
		ids = append(ids, key.ID())
	}
	return ids, false
}

// describeKeys returns nil for a node without a key file. It does not use the disk, which may hang.
func (n *Node) describeKeys(described *onced.MemberEncryption) *onced.MemberEncryption {
	if len(n.keyFile()) == 0 {
		return nil
	}
	e := &onced.MemberEncryption{Keys: n.keyFile().IDs()}
	if described != nil {
		e.Backups = described.Backups
	}
	if kept := n.keys.kept.Load(); kept != nil {
		e.Backups = slices.Concat(e.Backups, *kept)
	}
	ids, _ := n.scannedKeys()
	for _, id := range ids {
		e.InUse = append(e.InUse, string(id))
	}
	return e
}

// SetEncryptionKeys replaces Config.EncryptionKeys, unless they were empty. The node keeps the old keys in memory, which may be
// their last copy. If its files need one, it reports onced.FindingMissingKey until they are rewritten.
func (n *Node) SetEncryptionKeys(ring crypt.Ring) error {
	if len(ring) == 0 {
		return errors.New("a node cannot stop encrypting its files")
	}
	if err := n.dir.AddKeys(ring); err != nil {
		return err
	}
	n.keys.inFile.Store(&ring)
	return n.scanKeys()
}

// refusePlainNode returns an error if this node has no keys, although its cluster encrypts its files.
func (n *Node) refusePlainNode() error {
	if len(n.keyFile()) > 0 {
		return nil
	}
	if _, err := n.keyFile().Require(crypt.ID(n.table.Meta().AtRest.KeyID), "the cluster"); err != nil {
		return bootstrap.Refusef("%w", err)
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
	if len(n.keyFile()) == 0 {
		return nil
	}
	n.keys.kept.Store(new(n.dir.KeptBackups()))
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
	if err := n.table.Encrypt(n.ctx, n.purger.doing.Set); err != nil {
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
		if string(n.keyFile().First().ID()) == current && time.Since(asked) < time.Minute { // No key can take over, so there is no hurry.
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
func (n *Node) joinKeys() string { return strings.Join(n.keyFile().IDs(), ",") }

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
