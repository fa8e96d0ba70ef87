//go:build e2e && long && linux

package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/testenv"
)

// noise returns incompressible bytes that are different for each number.
func noise(i, size int) []byte {
	data := make([]byte, size)
	rand.NewChaCha8([32]byte{byte(i), byte(i >> 8), byte(i >> 16)}).Read(data)
	return data
}

// restoreNewest restores the newest backup of a stopped cluster to a new node, and starts that.
func restoreNewest(t *testing.T, from *rig.Cluster, program string) *rig.Cluster {
	t.Helper()
	restored := rig.NewCluster(t, 1, func(n *harness.Node) { n.Binary = program })
	restore := exec.CommandContext(t.Context(), program, "restore", "--data-dir", restored.Nodes[0].Data, "--node-id", "n1", "--from", filepath.Join(from.Dir, "n1.yaml"))
	if out, err := restore.CombinedOutput(); err != nil {
		t.Fatalf("restoring: %v: %s", err, out)
	}
	restored.StartNodes()
	return restored
}

func TestS3Backups(t *testing.T) {
	s := startSeaweed(t)
	c := rig.StartCluster(t, func(n *harness.Node) {
		n.Settings = harness.Settings{"backup_s3": s.bucketWithKey("backups/", seaweedSecret), "backup_interval": "2s", "backup_keep": 2}
	})
	var records []rig.Written
	for i := range 40 {
		records = append(records, rig.Complete(c, fmt.Sprintf("k-%d", i), i))
	}
	first := c.AwaitLeader()
	c.WaitBackup(first)
	oldest := s.objects("backups/")[0].Key
	first.Kill()
	records = append(records, rig.Complete(c, "after the election", 1))
	for range 3 {
		c.WaitBackup(c.AwaitLeader(first))
	}
	rig.Eventually(t, func() error {
		if kept := s.objects("backups/"); len(kept) != 2 || kept[0].Key == oldest || !strings.HasSuffix(kept[1].Key, ".backup") {
			return fmt.Errorf("the bucket has %v, want the last two backups", kept)
		}
		return nil
	})
	c.Kill()
	restoreNewest(t, c, rig.Binary).Verify(records)
}

// exporter is a node whose gateway stores large responses in a bucket.
type exporter struct {
	*rig.Cluster
	node *harness.Node
	runs atomic.Int64
	body string
}

// startExporter starts a node that uses the bucket for responses of the given size, and for backups.
func startExporter(t *testing.T, bucket harness.Settings, size int, env ...string) *exporter {
	e := &exporter{body: string(noise(1, size))}
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		e.runs.Add(1)
		w.WriteHeader(http.StatusCreated)
		io.WriteString(w, e.body)
	}))
	t.Cleanup(service.Close)
	e.Cluster = rig.NewCluster(t, 1, func(n *harness.Node) {
		gateway := rig.GatewaySettings(n.Gateway, service.URL, harness.Settings{"match": "POST /exports/{id}"})
		gateway["blobs"] = harness.Settings{"s3": bucket}
		n.Settings, n.Env = harness.Settings{"gateway": gateway, "backup_s3": bucket, "backup_interval": "1s"}, env
	})
	e.node = e.Nodes[0]
	e.StartNodes()
	return e
}

// export sends a new request and its retry, and returns the response to the retry.
func (e *exporter) export() rig.Reply {
	e.T.Helper()
	before := e.runs.Load()
	path := fmt.Sprint("/exports/", before)
	if first := rig.Charge(e.node.Gateway, path); first.Status != http.StatusCreated || first.Body != e.body {
		e.T.Fatalf("got status %d with %d bytes, error %v", first.Status, len(first.Body), first.Err)
	}
	again := rig.Charge(e.node.Gateway, path)
	if runs := e.runs.Load() - before; runs != 1 {
		e.T.Fatalf("the service ran %d times", runs)
	}
	return again
}

// wantWorking verifies that the node can use the bucket.
func (e *exporter) wantWorking() {
	e.T.Helper()
	if r := e.export(); r.Status != http.StatusCreated || r.Body != e.body {
		e.T.Fatalf("the retry got status %d with %d bytes, code %q, error %v", r.Status, len(r.Body), r.Code(), r.Err)
	}
	e.WaitBackup(e.node)
}

// wantRefused verifies that the store refuses the node, and that the node says why.
func (e *exporter) wantRefused(cause string) {
	e.T.Helper()
	rig.Eventually(e.T, func() error {
		if o := rig.Run(e.T, "status", "--nodes", e.URLs()[0]); o.Code != 3 || !strings.Contains(o.Text, cause) {
			return fmt.Errorf("status exits with %d, want 3 and %q: %s", o.Code, cause, o.Text)
		}
		return nil
	})
	if r := e.export(); r.Code() != "response_not_kept" {
		e.T.Errorf("the retry got status %d, code %q", r.Status, r.Code())
	}
	if log := e.node.LogTail(100); !regexp.MustCompile("uploading a blob: .*" + regexp.QuoteMeta(cause)).MatchString(log) {
		e.T.Errorf("the log does not say why the response was not stored:\n%s", log)
	}
}

func TestS3LargeResponses(t *testing.T) {
	s := startSeaweed(t)
	for _, size := range []int{2 << 20, 40 << 20} { // in one request, and in parts
		startExporter(t, s.bucketWithKey("responses/", seaweedSecret), size).wantWorking()
	}
}

func TestS3WrongCredentials(t *testing.T) {
	s := startSeaweed(t)
	const cause = "check the credentials from access_key_file and secret_key_file"
	e := startExporter(t, s.bucketWithKey("wrong/", "wrong-secret"), 2<<20)
	e.wantRefused(cause)
	rig.Run(t, "restore", "--data-dir", t.TempDir(), "--node-id", "n1", "--from", filepath.Join(e.Dir, "n1.yaml")).Want(t, 2, cause)
	if stored := s.objects(""); len(stored) != 0 {
		t.Errorf("the bucket has %v", stored)
	}
}

func TestS3TemporaryCredentials(t *testing.T) {
	s := startSeaweed(t)
	issued := s.assumeRole()
	env := []string{"AWS_ACCESS_KEY_ID=" + issued.Key, "AWS_SECRET_ACCESS_KEY=" + issued.Secret, "AWS_SESSION_TOKEN=" + issued.Token}
	e := startExporter(t, s.bucket("environment/"), 20<<20, env...)
	e.wantWorking()
	e.Kill()
	e = startExporter(t, s.bucket("no-token/"), 2<<20, append(env, "AWS_SESSION_TOKEN=")...)
	e.wantRefused("check the credentials from the environment")
	e.Kill()

	bucket, file := s.bucket("file/"), s.write("credentials", issued.file())
	bucket["credentials_file"] = file
	e = startExporter(t, bucket, 2<<20, "AWS_PROFILE=")
	e.wantWorking()
	s.write("credentials", s.shorten(s.assumeRole(), 20*time.Second).file())
	e.wantWorking()
	e.wantRefused("the temporary credentials from " + file + " have expired")
	s.write("credentials", s.assumeRole().file())
	e.wantWorking()
}

// TestS3HugeBackup fills, backs up, and restores a table of 2 GiB, all under the memory cap. It kills the node in the middle
// of the first upload.
func TestS3HugeBackup(t *testing.T) {
	const bodySize, count = 256 << 10, 8200
	stored := func(i int) *onced.Response { return &onced.Response{Status: 201, Body: noise(i, bodySize)} }
	readAll := func(c *rig.Cluster) {
		forEachKey(t, count, func(ctx context.Context, key string, i int) error {
			got, err := c.Get(ctx, onced.GetRequest{ID: rig.ID(key)})
			if err == nil && !got.Response.Equal(stored(i)) {
				return fmt.Errorf("%s has lost its response", key)
			}
			return err
		})
	}
	s := startSeaweed(t)
	capped := testenv.Capped(t, rig.Binary)
	c := rig.NewCluster(t, 1, func(n *harness.Node) { n.Binary = capped })
	n := c.Nodes[0]
	c.StartNodes()
	forEachKey(t, count, func(ctx context.Context, key string, i int) error {
		r, err := c.Reserve(ctx, rig.Reservation(key, "writer"))
		if err == nil {
			_, err = c.Complete(ctx, onced.CompleteRequest{ID: rig.ID(key), Token: r.Record.Token, Response: stored(i)})
		}
		return err
	})
	t.Logf("filling the table: %s", peakMemory(t, n))

	c.Must(n.Stop(rig.Timeout))
	n.Settings = harness.Settings{"backup_s3": s.bucketWithKey("huge/", seaweedSecret), "backup_interval": "168h", "backup_keep": 1}
	c.StartNodes()
	rig.Eventually(t, func() error {
		if s.uploads(t.Context()) == 0 {
			return errors.New("no upload has started")
		}
		return nil
	})
	n.Kill()
	c.StartNodes()
	readAll(c) // during the backup, so that the caches are full
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Minute)
	defer cancel()
	c.Must(harness.Poll(ctx, func() error {
		status, err := n.Status(ctx)
		switch at, _ := status.NewestBackup(); {
		case !n.Running():
			return harness.Permanent(fmt.Errorf("the node has ended: %w", n.Err()))
		case err == nil && at == 0:
			return errors.New("there is no backup")
		}
		return err
	}))
	t.Logf("making the backup: %s", peakMemory(t, n))
	objects := s.objects("huge/")
	if len(objects) != 1 || objects[0].Size < 2<<30 || s.uploads(ctx) != 0 {
		t.Fatalf("the bucket has %d incomplete uploads and the objects %v, want one backup of 2 GiB", s.uploads(ctx), objects)
	}
	t.Logf("the backup has %d bytes", objects[0].Size)
	n.Kill()
	c.Must(os.RemoveAll(n.Data))

	restored := restoreNewest(t, c, capped)
	readAll(restored)
	t.Logf("reading the restored table: %s", peakMemory(t, restored.Nodes[0]))
}

// forEachKey makes a call for each of count keys, and stops at the first error.
func forEachKey(t *testing.T, count int, call func(ctx context.Context, key string, i int) error) {
	t.Helper()
	ctx, cancel := context.WithCancelCause(t.Context())
	defer cancel(nil)
	harness.RunLoad(ctx, harness.LoadOptions{Callers: 4, Count: count}, func(ctx context.Context, _, i int) error {
		if err := call(ctx, fmt.Sprint("k-", i), i); err != nil {
			cancel(fmt.Errorf("key %d: %w", i, err))
		}
		return nil
	})
	if err := context.Cause(ctx); err != nil {
		t.Fatal(err)
	}
}

// peakMemory describes the memory of a running node. VmHWM is the peak of its resident set, and the cap applies to VmData.
func peakMemory(t *testing.T, n *harness.Node) string {
	t.Helper()
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", n.PID()))
	if err != nil {
		t.Fatal(err)
	}
	lines := regexp.MustCompile(`Vm(HWM|Data):.*`).FindAllString(string(status), -1)
	return strings.Join(strings.Fields(strings.Join(lines, ", ")), " ")
}
