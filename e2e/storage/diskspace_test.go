//go:build e2e && long && linux

package storage

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/onced/onced"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/testenv"
)

// smallCluster has a small file system for each node.
type smallCluster struct {
	*rig.Cluster
	bodyBytes int
}

func startSmallCluster(t *testing.T, size string, bodyBytes int) smallCluster {
	c := rig.NewCluster(t, 3, nil)
	for _, n := range c.Nodes {
		c.Must(os.Mkdir(n.Data, 0o700))
		testenv.Root(t, "mounting a small file system", unix.Mount("tmpfs", n.Data, "tmpfs", 0, "mode=700,size="+size))
		t.Cleanup(func() {
			n.Kill()
			c.Must(unix.Unmount(n.Data, unix.MNT_DETACH))
		})
	}
	c.StartNodes()
	return smallCluster{c, bodyBytes}
}

// responseOf returns a response that cannot be compressed.
func (c smallCluster) responseOf(key string) *onced.Response {
	body := make([]byte, c.bodyBytes)
	rand.NewChaCha8(sha256.Sum256([]byte(key))).Read(body)
	return &onced.Response{Status: 201, Body: body}
}

// store writes a new key. Only its reserve may fail.
func (c smallCluster) store(through onced.Keeper, retention time.Duration) (key string, err error) {
	key = fmt.Sprintf("%x%x", rand.Uint64(), rand.Uint64())
	request := rig.Reservation(key, "writer")
	request.Retention = retention
	r, err := through.Reserve(c.T.Context(), request)
	if err != nil {
		return "", err
	}
	_, err = c.Complete(c.T.Context(), onced.CompleteRequest{ID: rig.ID(key), Token: r.Record.Token, Response: c.responseOf(key)})
	if err != nil {
		c.T.Errorf("completing a key: %v", err)
	}
	return key, err
}

// load writes through all nodes for some time. It returns when each key expires at the earliest.
// A few keys outlive the test.
func (c smallCluster) load(duration time.Duration, expiry func() time.Time) map[string]time.Time {
	keys := map[string]time.Time{}
	var mu sync.Mutex
	var callers sync.WaitGroup
	for caller := range 24 {
		node := c.Only(c.Nodes[caller%3])
		callers.Go(func() {
			for start := time.Now(); time.Since(start) < duration; {
				expires := expiry()
				if rand.N(50) == 0 {
					expires = expires.Add(time.Hour)
				}
				key, err := c.store(node, time.Until(expires).Round(time.Second))
				if err != nil {
					time.Sleep(100 * time.Millisecond) // like a client that backs off
					continue
				}
				mu.Lock()
				keys[key] = expires
				mu.Unlock()
			}
		})
	}
	callers.Wait()
	c.T.Logf("stored %d keys in %s", len(keys), duration)
	return keys
}

// fillUp fills the disks with keys that expire soon after it returns. A slow machine gets longer and longer rounds.
func (c smallCluster) fillUp() map[string]time.Time {
	keys := map[string]time.Time{}
	for round := 30 * time.Second; !c.isFull(); round *= 2 {
		if round > 2*time.Minute {
			c.T.Fatal("the disks do not fill up")
		}
		expires := time.Now().Add(round + 20*time.Second)
		maps.Copy(keys, c.load(round, func() time.Time { return expires }))
	}
	for _, n := range c.Nodes {
		node := c.Only(n)
		rig.Eventually(c.T, func() error {
			if _, err := c.store(node, 15*time.Second); !strings.Contains(fmt.Sprint(err), "disks are nearly full") {
				return errors.Join(fmt.Errorf("%s does not refuse new keys", n.Name), err)
			}
			return nil
		})
	}
	return keys
}

func (c smallCluster) isFull() bool {
	m, err := c.Nodes[0].Metrics(c.T.Context())
	c.Must(err)
	return m[`onced_finding{kind="disks_full"}`] != 0
}

// wantReplays checks the keys that have not expired.
func (c smallCluster) wantReplays(keys map[string]time.Time) {
	for key, expires := range keys {
		if time.Until(expires) < 5*time.Second {
			continue
		}
		r, err := c.Reserve(c.T.Context(), rig.Reservation(key, "retry"))
		c.Must(err)
		if r.Record.Response == nil || !bytes.Equal(r.Record.Response.Body, c.responseOf(key).Body) {
			c.T.Fatalf("key %s is lost", key)
		}
	}
}

// awaitRoom waits, without a write, until the expired keys have left the disks. Then each node must take a new key.
func (c smallCluster) awaitRoom() {
	start := time.Now()
	for _, n := range c.Nodes {
		rig.Eventually(c.T, func() error {
			m, err := n.Metrics(c.T.Context())
			if m["onced_ready"] != 1 || m[`onced_finding{kind="disks_full"}`] != 0 {
				return errors.Join(fmt.Errorf("%s has %.0f free bytes", n.Name, m["onced_disk_free_bytes"]), err)
			}
			_, err = c.store(c.Only(n), time.Second)
			return err
		})
	}
	c.T.Logf("waited %s for room", time.Since(start))
}

// TestDisksFillUp fills the disks, lets the keys expire, and then writes faster than they expire.
// Nothing restarts a node, so none may exit.
func TestDisksFillUp(t *testing.T) {
	for size, bodyBytes := range map[string]int{"64m": 16 << 10, "256m": 200 << 10} {
		t.Run(size, func(t *testing.T) {
			c := startSmallCluster(t, size, bodyBytes)
			held, err := c.Reserve(t.Context(), rig.Reservation("held", "holder"))
			c.Must(err)
			first := c.fillUp()
			_, err = c.Complete(t.Context(), onced.CompleteRequest{ID: rig.ID("held"), Token: held.Record.Token, Response: c.responseOf("held")})
			c.Must(err)
			first["held"] = time.Now().Add(time.Hour)
			c.wantReplays(first)
			c.awaitRoom()

			second := c.load(30*time.Second, func() time.Time { return time.Now().Add(15 * time.Second) })
			c.wantReplays(second)
			c.awaitRoom()
			c.wantReplays(first)
			c.Verify(nil)
		})
	}
}

// TestDisksFilledByOthers kills the nodes of a full cluster, and takes the last byte of each disk for good.
func TestDisksFilledByOthers(t *testing.T) {
	c := startSmallCluster(t, "128m", 64<<10)
	keys := c.fillUp()
	for _, n := range c.Nodes {
		n.Kill()
	}
	for _, n := range c.Nodes {
		c.takeAllSpace(n)
	}
	c.StartNodes()
	c.wantReplays(keys)
	c.awaitRoom()
	c.wantReplays(keys)
	c.Verify(nil)
}

func (c smallCluster) takeAllSpace(n *harness.Node) {
	err := os.WriteFile(filepath.Join(n.Data, "other"), make([]byte, 128<<20), 0o600)
	if !errors.Is(err, unix.ENOSPC) {
		c.T.Fatalf("filling the disk: %v", err)
	}
}
