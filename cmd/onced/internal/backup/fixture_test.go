package backup

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/lab/s3test"
)

const clusterID = "c1"

// encode returns a valid backup with one file. See store/stream.go for the format.
func encode(index uint64, size int) []byte {
	number := binary.BigEndian.AppendUint64
	seal := func(b []byte) []byte { return number(b, xxhash.Sum64(b)) }
	label := number(number([]byte("ONCEDTB1\x03"), index), 1)
	body := append(number([]byte("\x00\x00\x00\x01\x00\x0a000001.sst"), uint64(size)), make([]byte, size)...)
	return append(seal(label), seal(body)...)
}

// testCluster has nodes that are numbered from 0. Node 0 is the first leader.
type testCluster struct {
	leader     atomic.Int64
	attempts   atomic.Uint64 // The index of a backup is 100 plus the number of its attempt.
	damaged    atomic.Bool
	schedulers sync.Map // by the number of the node
	size       int
	delay      time.Duration // how long it takes to open a backup
}

type testNode struct {
	*testCluster
	number int64
}

func (n testNode) ClusterID() string { return clusterID }

func (n testNode) Role() string {
	if n.leader.Load() == n.number {
		return "leader"
	}
	return "follower"
}

func (n testNode) Status(context.Context) admin.ClusterStatus {
	status := admin.ClusterStatus{NodeID: fmt.Sprint(n.number)}
	for number, s := range n.schedulers.Range {
		info := admin.MemberInfo{Backup: new(s.(*Scheduler).Status())}
		status.Members = append(status.Members, admin.Member{ID: fmt.Sprint(number), MemberInfo: info})
	}
	return status
}

func (n testNode) Backup(context.Context, bool) (*admin.Backup, error) {
	index := 100 + n.attempts.Add(1)
	time.Sleep(n.delay)
	content := encode(index, n.size)
	if n.damaged.Load() {
		content[len(content)-1]++
	}
	return &admin.Backup{ReadCloser: io.NopCloser(bytes.NewReader(content)), Size: int64(len(content)), Index: index, ClusterID: clusterID}, nil
}

// add returns a node's scheduler for hourly backups.
func (c *testCluster) add(number int64, d Destination, keep int) *Scheduler {
	s := NewScheduler(Config{
		Node: testNode{c, number}, Destination: d, Interval: time.Hour, Keep: keep,
		Logger: slog.New(slog.DiscardHandler), Registry: prometheus.NewRegistry(),
	})
	c.schedulers.Store(number, s)
	return s
}

func (c *testCluster) wantAttempts(t *testing.T, want uint64) {
	t.Helper()
	if got := c.attempts.Load(); got != want {
		t.Fatalf("%d backups were started, want %d", got, want)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newBucket(t *testing.T) (*Bucket, *s3test.Server) {
	server := s3test.New(t)
	b, err := OpenBucket(server.Config)
	must(t, err)
	return b, server
}

func forEachDestination(t *testing.T, test func(*testing.T, Destination)) {
	t.Run("directory", func(t *testing.T) { test(t, Dir(t.TempDir()+"/new")) })
	t.Run("bucket", func(t *testing.T) {
		b, _ := newBucket(t)
		test(t, b)
	})
}

// old returns the file of a backup from long ago.
func old(cluster string, index uint64) string {
	return name{cluster, time.Unix(1e8, 0), index}.String()
}

func create(t *testing.T, d Destination, files ...string) {
	t.Helper()
	for _, file := range files {
		must(t, d.write(t.Context(), file, strings.NewReader("x"), 1, func() {}, func(io.Reader) error { return nil }))
	}
}

func wantFiles(t *testing.T, d Destination, want ...string) {
	t.Helper()
	got, err := d.list(t.Context())
	must(t, err)
	if slices.Sort(want); !slices.Equal(got, want) {
		t.Errorf("got the files\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func metric(t *testing.T, s *Scheduler, name string) float64 {
	t.Helper()
	families, err := s.cfg.Registry.(prometheus.Gatherer).Gather()
	must(t, err)
	for _, f := range families {
		if f.GetName() == name {
			return f.Metric[0].GetGauge().GetValue() + f.Metric[0].GetCounter().GetValue()
		}
	}
	t.Fatalf("there is no metric %s", name)
	return 0
}
