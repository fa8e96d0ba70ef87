package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onced/onced/cluster/bootstrap"
	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/crypt"
)

// Each node encrypts its own files, but it must be able to read the snapshots and backups of all others. So the leader names the
// cluster's key in the log once all members have it, and admits no node without it. Each node then rewrites its files.

// keyPatience is how long the members may have different first keys before that is a problem. A rolling restart that waits for a
// healthy cluster must get through. What no rolling restart explains is a problem at once; see admin.ClusterStatus.Assess.
const keyPatience = 15 * time.Minute

// keyState is what a node knows about its keys.
type keyState struct {
	// inFile has the keys of the key file. The data directory also keeps those that were removed from it since the start.
	inFile atomic.Pointer[crypt.Ring]
	kept   atomic.Pointer[[]admin.BackupsFor] // see store.Dir.KeptBackups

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
func (u *upkeep) keyFile() crypt.Ring { return *u.keys.inFile.Load() }

// scanKeys finds out which keys the node's files need, and reports those that it would lack after a restart.
func (u *upkeep) scanKeys() error {
	u.keys.scanning.Lock()
	defer u.keys.scanning.Unlock()
	found := usedKeys{table: u.table.Generation()}
	_, found.write = u.dir.Keys()
	var err error
	if found.ids, err = u.dir.KeysInUse(); err != nil {
		return err
	}
	u.keys.used.Store(&found)
	problem := ""
	for _, id := range found.ids {
		if id != crypt.None && u.keyFile().Find(id) == nil {
			problem = fmt.Sprintf("the files of %s need the encryption key %s, which is no longer in its key file, so it could not start again: "+
				"add that key as a later line, and send SIGHUP; if it is lost, stop no node, and give all of them the same new key, "+
				"with which they rewrite their files", u.nodeID, id)
		}
	}
	u.findings.Set(admin.FindingMissingKey, problem)
	return nil
}

// scannedKeys returns the keys of the files. If they may have changed since scanKeys, it returns all that they can be, and false.
func (u *upkeep) scannedKeys() (ids []crypt.ID, exact bool) {
	ring, write := u.dir.Keys()
	if used := u.keys.used.Load(); used != nil && used.write == write && used.table == u.table.Generation() {
		return used.ids, true
	}
	ids = []crypt.ID{crypt.None}
	for _, key := range ring {
		ids = append(ids, key.ID())
	}
	return ids, false
}

// describeKeys returns nil for a node without a key file. It does not use the disk, which may hang.
func (u *upkeep) describeKeys(described *admin.MemberEncryption) *admin.MemberEncryption {
	if len(u.keyFile()) == 0 {
		return nil
	}
	e := &admin.MemberEncryption{Keys: u.keyFile().IDs()}
	if described != nil {
		e.Backups = described.Backups
	}
	if kept := u.keys.kept.Load(); kept != nil {
		e.Backups = slices.Concat(e.Backups, *kept)
	}
	ids, _ := u.scannedKeys()
	for _, id := range ids {
		e.InUse = append(e.InUse, string(id))
	}
	return e
}

// setKeys replaces the keys of the key file.
func (u *upkeep) setKeys(ring crypt.Ring) error {
	if len(ring) == 0 {
		return errors.New("a node cannot stop encrypting its files")
	}
	if err := u.dir.AddKeys(ring); err != nil {
		return err
	}
	u.keys.inFile.Store(&ring)
	return u.scanKeys()
}

// refusePlainNode returns an error if this node has no keys, although its cluster encrypts its files.
func (u *upkeep) refusePlainNode() error {
	if len(u.keyFile()) > 0 {
		return nil
	}
	if _, err := u.keyFile().Require(crypt.ID(u.table.Meta().AtRest.KeyID), "the cluster"); err != nil {
		return bootstrap.Refusef("%w", err)
	}
	return nil
}

// useClusterKey makes the cluster's key that of new data. A node that is still catching up may see an outdated one.
func (u *upkeep) useClusterKey() error {
	if !u.caughtUp() {
		return nil
	}
	return u.dir.UseKey(crypt.ID(u.table.Meta().AtRest.KeyID))
}

// keepEncrypted makes sure that all of this node's files have the cluster's key.
func (u *upkeep) keepEncrypted() error {
	if err := u.refusePlainNode(); err != nil {
		u.fail(err)
		return err
	}
	if len(u.keyFile()) == 0 {
		return nil
	}
	u.keys.kept.Store(new(u.dir.KeptBackups()))
	if err := u.useClusterKey(); err != nil {
		return err
	}
	_, write := u.dir.Keys()
	if _, exact := u.scannedKeys(); !exact {
		if err := u.scanKeys(); err != nil {
			return err
		}
	}
	if inUse, _ := u.scannedKeys(); write == crypt.None || slices.Equal(inUse, []crypt.ID{write}) {
		return nil
	}
	start := time.Now()
	u.log.Info("encrypting the older files", "key", write)
	copies, _, err := u.dir.Copies()
	if err != nil {
		return err
	}
	if err := u.table.Encrypt(u.ctx, u.purger.doing.Set); err != nil {
		return err
	}
	if u.dir.LogHasOtherKeys() {
		last, err := u.dir.Logs().StartSegment()
		if err == nil {
			err = u.trimLog(last)
		}
		if err != nil {
			return err
		}
	}
	if err := u.awaitCopies(copies); err != nil {
		return err
	}
	u.log.Info("encrypted the older files", "key", write, "duration", time.Since(start).Round(time.Millisecond))
	return u.scanKeys()
}

// agreeOnKey lets a key take over as soon as it is the first one on all members.
func (u *upkeep) agreeOnKey(ctx context.Context) {
	defer u.findings.Set(admin.FindingEncryption, "")
	var waitingSince, asked time.Time
	every(ctx, upkeepInterval, func() {
		current := u.table.Meta().AtRest.KeyID
		if string(u.keyFile().First().ID()) == current && time.Since(asked) < time.Minute { // No key can take over, so there is no hurry.
			return
		}
		asked = time.Now()
		next, waiting := admin.NextEncryptionKey(u.membersWithKeys(ctx), current)
		if waiting == "" || waitingSince.IsZero() {
			waitingSince = time.Now()
		}
		if time.Since(waitingSince) < keyPatience {
			waiting = ""
		}
		u.findings.Set(admin.FindingEncryption, waiting)
		if next == "" || next == current || u.table.Meta().FeatureLevel() < admin.MinLevel {
			return
		}
		// No member can be added between the calls and the change. After an error, the loop tries again.
		_ = u.holdMembers(ctx, func() error {
			if again, _ := admin.NextEncryptionKey(u.membersWithKeys(ctx), current); again != next {
				return nil
			}
			u.log.Info("a new encryption key takes over, because all members have it", "key", next)
			return u.writeCommand(ctx, fsm.UseKeyCommand(current, next))
		})
	})
}

// membersWithKeys returns the members as far as admin.NextEncryptionKey needs them.
func (u *upkeep) membersWithKeys(ctx context.Context) (members []admin.Member) {
	for name, s := range u.memberStates(ctx) {
		m := admin.Member{ID: name, MemberInfo: s.MemberInfo}
		if s.down {
			m.Role = "down"
		}
		members = append(members, m)
	}
	return members
}

// joinKeys returns this node's keys for bootstrap.JoinRequest.
func (u *upkeep) joinKeys() string { return strings.Join(u.keyFile().IDs(), ",") }

// checkJoinKeys refuses a node that would store the cluster's data without encryption, or could not read it. A new or
// restored cluster encrypts its files before the log names its key.
func (u *upkeep) checkJoinKeys(req memberRequest) error {
	_, write := u.dir.Keys()
	key := cmp.Or(u.table.Meta().AtRest.KeyID, string(write))
	if key == "" || slices.Contains(strings.Split(req.Keys, ","), key) {
		return nil
	}
	has := "no --encryption-key-file"
	if req.Keys != "" {
		has = fmt.Sprintf("only %.200s", req.Keys)
	}
	return admin.MembershipErrorf(http.StatusConflict, "the cluster is encrypted with the key %s, but node %s has %s: "+
		"give it the key file of the other members", key, peer.NodeName(req.ID), has)
}
