package cluster_test

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/crypt"
	"github.com/onced/onced/lab/leaks"
)

var keyA, keyB = crypt.NewKey(sha256.Sum256([]byte("a"))), crypt.NewKey(sha256.Sum256([]byte("b")))

var keyC = crypt.NewKey(sha256.Sum256([]byte("c")))

// keyFiles has the keys with which each node starts.
type keyFiles map[string]crypt.Ring

func (k keyFiles) adjust(cfg *cluster.Config) {
	slowHeartbeats(cfg)
	cfg.EncryptionKeys = k[cfg.NodeID]
}

// pay stores a response with a card number.
func (c *virtualCluster) pay(key, card string, retention time.Duration) {
	c.t.Helper()
	n := c.nodes[c.leader()]
	r, err := n.Reserve(context.Background(), onced.ReserveRequest{ID: id(key), Fingerprint: "f", Retention: retention})
	if err == nil {
		_, err = n.Complete(context.Background(), onced.CompleteRequest{ID: id(key), Token: r.Record.Token, Response: response(card)})
	}
	if err != nil {
		c.t.Fatal(err)
	}
}

// nodesWith returns the nodes whose files have a text.
func (c *virtualCluster) nodesWith(text string) (names []string) {
	c.t.Helper()
	for i, dir := range c.dirs[:3] {
		found, err := leaks.Search([]string{text}, dir)
		if err != nil {
			c.t.Fatal(err)
		}
		if len(found) > 0 {
			names = append(names, c.peers[i].ID)
		}
	}
	return names
}

func (c *virtualCluster) wantNodesWith(text string, want ...string) {
	c.t.Helper()
	if got := c.nodesWith(text); !slices.Equal(got, want) {
		c.t.Fatalf("%s is in the files of %v, want %v", text, got, want)
	}
}

func (c *virtualCluster) assessed() admin.ClusterStatus {
	s := c.nodes[c.leader()].Status(context.Background())
	s.Assess(time.Now())
	return s
}

// waitKeys waits until the keys have the given states, in the order of the status.
func (c *virtualCluster) waitKeys(want ...string) {
	c.t.Helper()
	names := map[string]string{"": "plain", keyA.String(): "A", keyB.String(): "B"}
	waitFor(c.t, "the keys", func() error {
		var got []string
		if e := c.assessed().Encryption; e != nil {
			for _, key := range e.Keys {
				got = append(got, fmt.Sprint(names[key.ID], " ", key.State))
			}
		}
		if !slices.Equal(got, want) {
			return fmt.Errorf("got %q, want %q", got, want)
		}
		return nil
	})
}

func TestEncryptionWaitsForAllMembers(t *testing.T) {
	const before, during, after = "4242424242420001", "4242424242420002", "4242424242420003"
	keys := keyFiles{}
	inVirtualTime(t, keys.adjust, func(c *virtualCluster) {
		c.pay("before", before, 0)
		c.waitKeys()
		keys["n1"], keys["n2"] = crypt.Ring{keyA}, crypt.Ring{keyA}
		c.restart(0)
		c.restart(1)
		time.Sleep(time.Minute)
		c.pay("during", during, 0)
		time.Sleep(time.Second) // until both followers have it
		c.waitKeys("plain writes", "A waiting")
		if s := c.assessed(); s.Health != admin.Healthy || !strings.Contains(s.Encryption.Waiting, "n3 has no encryption_key_file") {
			t.Errorf("a rolling restart must go on, but the cluster is %s, and waits because %q", s.Health, s.Encryption.Waiting)
		}
		c.wantNodesWith(during, "n1", "n2", "n3")

		keys["n3"] = crypt.Ring{keyA}
		c.restart(2)
		c.waitKeys("A writes")
		c.pay("after", after, 0)
		for _, card := range []string{before, during, after} {
			c.wantNodesWith(card)
		}

		for i := range c.nodes {
			if i > 0 {
				time.Sleep(5 * time.Second)
				c.waitKeys("A writes", "B waiting")
				if s := c.assessed(); s.Health != admin.Healthy {
					t.Errorf("a rotation has the problems %q", s.Problems)
				}
			}
			keys[c.peers[i].ID] = crypt.Ring{keyB}
			if err := c.nodes[i].SetEncryptionKeys(crypt.Ring{keyB, keyA}); err != nil {
				t.Fatal(err)
			}
		}
		c.waitKeys("B writes", "A removable")
		down := c.follower()
		c.stop(down)
		c.waitKeys("B writes", "A needed")
		c.start(down)
		for i := range c.nodes {
			c.restart(i)
		}
		c.waitKeys("B writes", "A removed")
		for i, key := range []string{"before", "during", "after"} {
			c.checkReserve(i, key, "replayed")
		}
	})
}

func TestNodeWithoutTheKeyIsRefused(t *testing.T) {
	const card = "4242424242420001"
	keys := keyFiles{"n1": {keyA}, "n2": {keyA}, "n3": {keyA}, "n5": {keyB}, "n6": {keyB, keyA}}
	inVirtualTime(t, keys.adjust, func(c *virtualCluster) {
		c.pay("k", card, 0)
		c.wantNodesWith(card) // A new cluster never writes plain data.
		c.waitKeys("A writes")
		c.wantRefusal(c.addNode("n4", 0), "node n4 has no --encryption-key-file")
		c.wantRefusal(c.addNode("n5", 0), "node n5 has only "+keyB.String())

		// This node starts with its own first key, and receives a snapshot with that of the cluster.
		c.erase("other")
		joined := c.addNode("n6", 0)
		c.start(joined)
		c.waitReady()
		waitFor(t, "n6 to use the cluster's key", func() error {
			if e := c.assessed().Encryption; !e.Complete {
				return fmt.Errorf("got %+v", e)
			}
			return nil
		})
		if got, err := c.nodes[joined].Get(context.Background(), onced.GetRequest{ID: id("k"), Stale: true}); err != nil || !got.Response.Equal(response(card)) {
			t.Errorf("got %+v, %v", got, err)
		}

		c.stop(2)
		for _, ring := range []crypt.Ring{nil, {keyB}} {
			keys["n3"] = ring
			if _, err := cluster.Open(context.Background(), c.config(2)); !cluster.Refused(err) || !strings.Contains(err.Error(), "encrypted with the key "+keyA.String()) {
				t.Errorf("starting with the keys %v: got the error %v", ring, err)
			}
		}
	})
}

// TestReplacementAfterAWrongKey corrects the key file of a node that the cluster has refused.
func TestReplacementAfterAWrongKey(t *testing.T) {
	const card = "4242424242420001"
	for name, wrong := range map[string]crypt.Ring{"another key": {keyB}, "no key": nil} {
		t.Run(name, func(t *testing.T) {
			keys := keyFiles{"n1": {keyA}, "n2": {keyA}, "n3": {keyA}}
			inVirtualTime(t, func(cfg *cluster.Config) { keys.adjust(cfg); replaceOwnName(cfg) }, func(c *virtualCluster) {
				c.pay("k", card, 0)
				c.waitKeys("A writes")
				c.loseDisk(2)
				time.Sleep(70 * time.Second)
				keys["n3"] = wrong
				c.wantRefusal(2, "the cluster is encrypted with the key "+keyA.String())

				keys["n3"] = crypt.Ring{keyA}
				c.start(2)
				c.waitReady()
				c.wantNodesWith(card)
				c.waitVoters(0, "n1,n2,n3")
				c.checkReserve(2, "k", "replayed")
			})
		})
	}
}

// TestFoundersNeedTheSameKey starts a new cluster with wrong key files, and then corrects them.
func TestFoundersNeedTheSameKey(t *testing.T) {
	const card = "4242424242420001"
	for name, wrong := range map[string]keyFiles{
		"a key for each node":     {"n1": {keyA}, "n2": {keyB}, "n3": {keyC}},
		"a node without a key":    {"n1": {keyA}, "n2": {keyA}},
		"a creator without a key": {"n2": {keyA}, "n3": {keyA}},
		"another order":           {"n1": {keyA, keyB}, "n2": {keyA, keyB}, "n3": {keyB, keyA}},
	} {
		t.Run(name, func(t *testing.T) {
			var keys keyFiles
			inVirtualTime(t, func(cfg *cluster.Config) { keys.adjust(cfg) }, func(c *virtualCluster) {
				c.stopAll()
				keys = wrong
				for i := range c.nodes {
					c.loseDisk(i)
					c.start(i)
				}
				time.Sleep(time.Minute)
				refused := 0
				for i, n := range c.nodes {
					if id := n.ClusterID(); id != "" {
						t.Errorf("n%d belongs to cluster %s", i+1, id)
					}
					if err := n.Err(); cluster.Refused(err) && strings.Contains(err.Error(), "the encryption keys differ") {
						refused++
					}
				}
				if refused < 2 { // The third node waits if the others stop before it hears of them.
					t.Errorf("%d nodes have refused to start", refused)
				}
				c.stopAll()

				keys = keyFiles{"n1": {keyA}, "n2": {keyA}, "n3": {keyA, keyB}}
				for i := range c.nodes {
					c.start(i)
				}
				c.waitReady()
				c.pay("k", card, 0)
				c.wantNodesWith(card)
				c.waitKeys("A writes", "B unused")
			})
		})
	}
}

// TestJoinBeforeTheKeyTakesOver adds a node to a cluster that encrypts its files, but whose log names no key yet.
func TestJoinBeforeTheKeyTakesOver(t *testing.T) {
	keys := keyFiles{"n1": {keyA}, "n2": {keyA}, "n3": {keyA}}
	inVirtualTime(t, keys.adjust, func(c *virtualCluster) {
		c.alsoAdjust(func(_ int, cfg *cluster.Config) { cfg.SetMaxLevel(fsm.BaseLevel) })
		c.createAgain()
		c.waitLowLevel() // The leader names a key only from level 12.
		c.wantRefusal(c.addNode("n4", 0), "node n4 has no --encryption-key-file")
	})
}

func TestDifferentKeysBecomeAProblem(t *testing.T) {
	keys := keyFiles{}
	inVirtualTime(t, keys.adjust, func(c *virtualCluster) {
		wantProblem := func(want string) {
			t.Helper()
			if s := c.assessed(); len(s.Problems) != 1 || !strings.Contains(s.Problems[0], want) {
				t.Fatalf("got the problems %q", s.Problems)
			}
		}
		keys["n1"], keys["n2"] = crypt.Ring{keyA}, crypt.Ring{keyA}
		c.restart(0)
		c.restart(1)
		time.Sleep(17 * time.Minute)
		wantProblem("n1 and n2 have the first key " + keyA.String() + ", and n3 has no encryption_key_file")

		keys["n3"] = crypt.Ring{keyB}
		c.restart(2)
		time.Sleep(5 * time.Second)
		wantProblem("n1 and n2 have the first key " + keyA.String() + ", and n3 has the first key " + keyB.String())
		if err := c.nodes[2].SetEncryptionKeys(crypt.Ring{keyA, keyB}); err != nil {
			t.Fatal(err)
		}
		c.waitKeys("A writes", "B unused")
		if s := c.assessed(); s.Health != admin.Healthy {
			t.Errorf("got the problems %q", s.Problems)
		}
	})
}

// TestOverwrittenKey replaces the only copy of a key, instead of adding one.
func TestOverwrittenKey(t *testing.T) {
	keys := keyFiles{"n1": {keyA}, "n2": {keyA}, "n3": {keyA}}
	inVirtualTime(t, keys.adjust, func(c *virtualCluster) {
		c.pay("k", "4242424242420001", 0)
		c.waitKeys("A writes")
		for i, n := range c.nodes {
			keys[c.peers[i].ID] = crypt.Ring{keyB}
			if err := n.SetEncryptionKeys(crypt.Ring{keyB}); err != nil {
				t.Fatal(err)
			}
			if s := c.assessed(); len(s.Problems) != i+1 || !strings.Contains(s.Problems[i], keyA.String()+", which is no longer in its key file") {
				t.Fatalf("got the problems %q", s.Problems)
			}
		}
		c.waitKeys("B writes", "A removed")
		if s := c.assessed(); s.Health != admin.Healthy {
			t.Errorf("got the problems %q", s.Problems)
		}
		for i := range c.nodes {
			c.restart(i)
			c.checkReserve(i, "k", "replayed")
		}
	})
}
