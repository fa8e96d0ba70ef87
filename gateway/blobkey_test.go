package gateway

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/routes"
)

// upgradingCluster is a RouteTable whose feature level a test can change. Level 0 makes it unreachable.
type upgradingCluster struct {
	onced.RouteTable
	level atomic.Int64
}

func (c *upgradingCluster) ListRoutes(ctx context.Context) (onced.RouteList, error) {
	if c.level.Load() == 0 {
		return onced.RouteList{}, errors.New("no majority")
	}
	list, err := c.RouteTable.ListRoutes(ctx)
	list.Secrets = list.Secrets && c.level.Load() >= 8
	return list, err
}

// TestBlobEncryption follows an upgrade. A blob is in plain text only if the cluster says at that moment that it is too old.
func TestBlobEncryption(t *testing.T) {
	const card = "4242424242424242"
	body, dir, log := strings.Repeat(card, 10_000), t.TempDir(), newLogBuffer()
	keeper := newHookedKeeper()
	cluster := &upgradingCluster{RouteTable: keeper.Routes()}
	cluster.level.Store(7)
	c := Config{Tenant: "header:X-Account", Blobs: &routes.Blobs{Dir: dir}, Routes: []Route{{Match: "POST /charge", MaxResponse: "1KiB"}}}
	d := Deps{Keeper: keeper, Routes: cluster, Logger: slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelDebug}))}
	gw := startGatewayWith(t, startUpstream(t, respondWith(largeResponse("length", body))), c, d)
	if err := gw.g.claimNow(t.Context()); err != nil {
		t.Fatal(err)
	}
	steps := []struct {
		key   string
		level int64
		plain bool
	}{{"old", 7, true}, {"unreachable", 0, false}, {"still-old", 7, true}, {"upgraded", 8, false}, {"later", 8, false}}
	blobKeys := map[string]string{} // by the path of the blob
	for _, step := range steps {
		cluster.level.Store(step.level)
		gw.send(charge(step.key, "x")).expect(t, 201, "")
		stored := gw.record(step.key).Response
		fields := strings.Split(stored.Reference, ":")
		path := filepath.Join(dir, fields[2])
		content, err := os.ReadFile(path)
		if err != nil || strings.Contains(string(content), card) != step.plain || (fields[1] == "1") != step.plain {
			t.Fatalf("%s: the blob %s does not have plain = %t (error: %v)", step.key, stored.Reference, step.plain, err)
		}
		if !step.plain {
			for _, other := range blobKeys {
				if other == fields[5] {
					t.Errorf("two blobs have the key %s", other)
				}
			}
			if blobKeys[path] = fields[5]; stored.PrintableReference() != "onced-blob:2:"+fields[2] {
				t.Errorf("operators see %s", stored.PrintableReference())
			}
		}
	}
	for _, step := range steps {
		if r := gw.send(charge(step.key, "x")).expect(t, 201, "").replayed(t, "true"); r.body != body {
			t.Errorf("%s: the replay has %d bytes", step.key, len(r.body))
		}
	}
	for path := range blobKeys {
		if err := os.Truncate(path, 100); err != nil {
			t.Fatal(err)
		}
	}
	gw.send(charge("upgraded", "x")).expect(t, 409, onced.CodeResponseNotKept)
	log.await("cannot be replayed")
	for _, key := range blobKeys {
		if strings.Contains(log.String(), key) {
			t.Errorf("the log contains a key:\n%s", log)
		}
	}
	gw.expectRuns(len(steps))
}
