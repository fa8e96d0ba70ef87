package cluster_test

import (
	"archive/tar"
	"compress/gzip"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster"
	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/lab/memnet"
)

// A fixture consists of two files: NAME.tar.gz contains a data directory, and NAME.txt describes
// the records in it.
var newFixture = flag.String("new-fixture", "", "create a fixture with this name, for example dir-2 for the second format")

// TestOldDataDirectories opens a data directory of each format that was ever released, and compares
// its records with the fixture's description. Half of the records are in the table, and the others
// only in the log.
func TestOldDataDirectories(t *testing.T) {
	if *newFixture != "" {
		createFixture(t, filepath.Join("testdata", *newFixture))
	}
	files, err := filepath.Glob("testdata/dir-*.tar.gz")
	if err != nil || len(files) == 0 {
		t.Fatalf("no fixtures: %v", err)
	}
	for _, file := range files {
		name := strings.TrimSuffix(file, ".tar.gz")
		t.Run(filepath.Base(name), func(t *testing.T) {
			dir := t.TempDir()
			unpack(t, file, dir)
			want, err := os.ReadFile(name + ".txt")
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(string(want), describeRecords(t, dir)); diff != "" {
				t.Errorf("the records differ (-want +got):\n%s", diff)
			}
		})
	}
}

// fixtureTime is the time at which fixtures are created and opened. Today, all leases in them would
// be over.
func fixtureTime() time.Time { return time.Date(2026, 11, 30, 12, 0, 0, 0, time.UTC) }

// openFixture starts a cluster of one on the data directory.
func openFixture(t *testing.T, dir string) *cluster.Node {
	t.Helper()
	listen := func(serverID string) (peer.Link, error) { return memnet.New().Join(serverID, "n1.test:8481", nil) }
	n, err := cluster.Open(context.Background(), cluster.Config{NodeID: "n1", DataDir: dir, Listen: listen, Wall: fixtureTime, Logger: testLogger(t)})
	if err != nil {
		t.Fatal(err)
	}
	waitFor(t, "the node to be ready", n.Ready)
	return n
}

func shutdown(t *testing.T, n *cluster.Node) {
	t.Helper()
	if err := n.Shutdown(context.Background()); err != nil {
		t.Fatal(err)
	}
}

// createFixture writes records of each kind before and after a snapshot, and copies the data
// directory while the node is running, as if the power had failed. During a shutdown, the node
// would write all records to the table.
func createFixture(t *testing.T, name string) {
	t.Helper()
	dir := t.TempDir()
	n := openFixture(t, dir)
	writeRecords(t, n, "snapshot")
	if err := n.TakeSnapshot(); err != nil {
		t.Fatal(err)
	}
	writeRecords(t, n, "log")
	pack(t, dir, name+".tar.gz")
	shutdown(t, n)
	if err := os.WriteFile(name+".txt", []byte(describeRecords(t, dir)), 0o644); err != nil {
		t.Fatal(err)
	}
}

func writeRecords(t *testing.T, n *cluster.Node, scope string) {
	t.Helper()
	ctx := context.Background()
	fixtureID := func(key string) onced.ID {
		return onced.ID{Tenant: "acme", Scope: "POST /" + scope, Key: onced.Key(key)}
	}
	reserve := func(key string, r onced.ReserveRequest) onced.Token {
		r.ID, r.Fingerprint, r.Owner = fixtureID(key), "of "+key, "owner of "+key
		result, err := n.Reserve(ctx, r)
		if err != nil {
			t.Fatal(err)
		}
		return result.Record.Token
	}
	complete := func(key string, reserved onced.ReserveRequest, r onced.CompleteRequest) {
		r.ID, r.Token = fixtureID(key), reserve(key, reserved)
		if _, err := n.Complete(ctx, r); err != nil {
			t.Fatal(err)
		}
	}
	reserve("running", onced.ReserveRequest{Lease: time.Hour, Retention: 2 * time.Hour, Tombstone: 3 * time.Hour})
	token := reserve("checkpoint", onced.ReserveRequest{Lease: time.Hour, OnLapse: onced.Retry})
	if _, err := n.Renew(ctx, onced.RenewRequest{ID: fixtureID("checkpoint"), Token: token, Checkpoint: []byte(`{"step":2}`)}); err != nil {
		t.Fatal(err)
	}
	complete("text", onced.ReserveRequest{Tombstone: time.Hour}, onced.CompleteRequest{Response: &onced.Response{
		Status: 201, Headers: []onced.Header{{Name: "Link", Value: "</a>"}, {Name: "Link", Value: "</b>"}}, Body: []byte("grüße")}})
	complete("bytes", onced.ReserveRequest{}, onced.CompleteRequest{Response: &onced.Response{Status: 200, Body: []byte{0, 255, 10}}, Retention: 48 * time.Hour})
	complete("elsewhere", onced.ReserveRequest{}, onced.CompleteRequest{Response: &onced.Response{Status: 200, BodyOmitted: true, Reference: "file:1"}})
	complete("unknown", onced.ReserveRequest{}, onced.CompleteRequest{Unknown: true})
	reserve("canceled", onced.ReserveRequest{})
	if err := n.Release(ctx, onced.ReleaseRequest{ID: fixtureID("canceled"), Owner: "owner of canceled"}); err != nil {
		t.Fatal(err)
	}
}

// describeRecords returns a description of everything in the data directory.
func describeRecords(t *testing.T, dir string) string {
	t.Helper()
	n := openFixture(t, dir)
	defer shutdown(t, n)
	ctx := context.Background()
	page, err := n.List(ctx, onced.ListRequest{Tenant: "acme"})
	if err != nil {
		t.Fatal(err)
	}
	var b strings.Builder
	for _, listed := range page.Records {
		r, err := n.Get(ctx, onced.GetRequest{ID: listed.ID})
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprintf(&b, "%s %s: %s, attempt %d, token %d, owner %q, fingerprint %q\n", r.Scope, r.Key, r.State, r.Attempt, r.Token, r.Owner, r.Fingerprint)
		fmt.Fprintf(&b, "  %s, lease %s, retention %s, tombstone %s, checkpoint %s\n", r.OnLapse, r.Lease, r.Retention, r.Tombstone, r.Checkpoint)
		if a := r.Response; a != nil {
			fmt.Fprintf(&b, "  %d %q %q, omitted %v, reference %q\n", a.Status, a.Headers, a.Body, a.BodyOmitted, a.Reference)
		}
	}
	for _, scope := range []string{"snapshot", "log"} {
		_, err := n.Reserve(ctx, onced.ReserveRequest{ID: onced.ID{Tenant: "acme", Scope: "POST /" + scope, Key: "canceled"}, Fingerprint: "of canceled", Owner: "owner of canceled"})
		fmt.Fprintf(&b, "POST /%s, canceled owner: %s\n", scope, onced.CodeOf(err))
	}
	next, err := n.Reserve(ctx, onced.ReserveRequest{ID: onced.ID{Tenant: "acme", Key: "next"}})
	fmt.Fprintf(&b, "next token: %d, %v\n", next.Record.Token, err)
	return b.String()
}

func pack(t *testing.T, dir, file string) {
	t.Helper()
	out, err := os.Create(file)
	if err != nil {
		t.Fatal(err)
	}
	zip, err := gzip.NewWriterLevel(out, gzip.BestCompression)
	if err != nil {
		t.Fatal(err)
	}
	archive := tar.NewWriter(zip)
	if err := errors.Join(archive.AddFS(os.DirFS(dir)), archive.Close(), zip.Close(), out.Close()); err != nil {
		t.Fatal(err)
	}
}

func unpack(t *testing.T, file, dir string) {
	t.Helper()
	in, err := os.Open(file)
	if err != nil {
		t.Fatal(err)
	}
	defer in.Close()
	zip, err := gzip.NewReader(in)
	if err != nil {
		t.Fatal(err)
	}
	for archive := tar.NewReader(zip); ; {
		entry, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return
		}
		if err != nil {
			t.Fatal(err)
		}
		path := filepath.Join(dir, entry.Name)
		if entry.FileInfo().IsDir() {
			err = os.MkdirAll(path, 0o700)
		} else {
			var data []byte
			data, err = io.ReadAll(archive)
			err = errors.Join(err, os.MkdirAll(filepath.Dir(path), 0o700))
			err = errors.Join(err, os.WriteFile(path, data, entry.FileInfo().Mode()))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}
