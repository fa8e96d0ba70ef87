package gateway

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/routes"
)

func TestBlobEncryption(t *testing.T) {
	const card = "4242424242424242"
	body, dir, log := strings.Repeat(card, 10_000), t.TempDir(), newLogBuffer()
	c := Config{Tenant: "header:X-Account", Blobs: &routes.Blobs{Dir: dir}, Routes: []Route{{Match: "POST /charge", MaxResponse: "1KiB"}}}
	d := Deps{Logger: slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelDebug}))}
	gw := startGatewayWith(t, startUpstream(t, respondWith(largeResponse("length", body))), c, d)
	keys := []string{"first", "second"}
	blobKeys := map[string]string{} // by the path of the blob
	for _, key := range keys {
		gw.send(charge(key, "x")).expect(t, 201, "")
		stored := gw.record(key).Response
		fields := strings.Split(stored.Reference, ":")
		path := filepath.Join(dir, fields[2])
		content, err := os.ReadFile(path)
		if err != nil || strings.Contains(string(content), card) {
			t.Fatalf("%s: the blob %s is not encrypted (error: %v)", key, stored.Reference, err)
		}
		for _, other := range blobKeys {
			if other == fields[5] {
				t.Errorf("two blobs have the key %s", other)
			}
		}
		blobKeys[path] = fields[5]
		if stored.PrintableReference() != "onced-blob:2:"+fields[2] {
			t.Errorf("operators see %s", stored.PrintableReference())
		}
		if r := gw.send(charge(key, "x")).expect(t, 201, "").replayed(t, "true"); r.body != body {
			t.Errorf("%s: the replay has %d bytes", key, len(r.body))
		}
	}
	for path := range blobKeys {
		if err := os.Truncate(path, 100); err != nil {
			t.Fatal(err)
		}
	}
	gw.send(charge("first", "x")).expect(t, 409, onced.CodeResponseNotKept)
	log.await("cannot be replayed")
	for _, key := range blobKeys {
		if strings.Contains(log.String(), key) {
			t.Errorf("the log contains a key:\n%s", log)
		}
	}
	gw.expectRuns(len(keys))
}
