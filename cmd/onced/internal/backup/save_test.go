package backup

import (
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/onced/onced/store"
)

func TestRetention(t *testing.T) {
	forEachDestination(t, func(t *testing.T, d Destination) {
		kept := []string{
			old(clusterID, 10),
			old(clusterID, 500), old(clusterID, 501), // from a later leader
			old("c2", 1), old("c2", 2) + partialSuffix,
			"notes", "notes.partial", old(clusterID, 1) + ".keep", "copy-" + old(clusterID, 1), "onced-c1-monday-1.backup",
		}
		create(t, d, kept...)
		create(t, d, old(clusterID, 8), old(clusterID, 9), old(clusterID, 11)+partialSuffix, old(clusterID, 12), old(clusterID, 12)+partialSuffix)
		s := new(testCluster).add(0, d, 2)
		must(t, s.check(t.Context()))
		wantFiles(t, d, append(kept, name{clusterID, s.Status().NewestAt.Time(), 101}.String())...)
	})
}

// TestBackupFromTheFuture verifies that a wrong clock neither suspends the backups nor displaces new ones.
func TestBackupFromTheFuture(t *testing.T) {
	d := Dir(t.TempDir())
	create(t, d, name{clusterID, time.Now().AddDate(1, 0, 0), 5}.String())
	s := new(testCluster).add(0, d, 1)
	must(t, s.check(t.Context()))
	wantFiles(t, d, name{clusterID, s.Status().NewestAt.Time(), 101}.String())
}

func TestDamagedBackupDeletesNothing(t *testing.T) {
	forEachDestination(t, func(t *testing.T, d Destination) {
		create(t, d, old(clusterID, 1), old(clusterID, 2))
		c := &testCluster{}
		c.damaged.Store(true)
		if err := c.add(0, d, 1).check(t.Context()); !errors.Is(err, store.ErrDamaged) {
			t.Errorf("got the error %v", err)
		}
		wantFiles(t, d, old(clusterID, 1), old(clusterID, 2))
	})
}

// TestInterruptedWrite looks at what a crash would leave.
func TestInterruptedWrite(t *testing.T) {
	forEachDestination(t, func(t *testing.T, d Destination) {
		content := io.MultiReader(strings.NewReader("half"), iotest.ErrReader(errors.New("interrupted")))
		if err := d.write(t.Context(), "file", content, 8, func() {}, nil); err == nil {
			t.Error("got no error")
		}
		wantFiles(t, d, "file"+partialSuffix)
	})
}

// TestBucketDamagesBackup verifies that a damaged backup does not count, even if it cannot be deleted.
func TestBucketDamagesBackup(t *testing.T) {
	b, server := newBucket(t)
	create(t, b, old(clusterID, 1))
	server.Fail = func(r *http.Request) int {
		if r.Method == http.MethodDelete {
			return http.StatusForbidden
		}
		if object := server.Objects[strings.TrimPrefix(r.URL.Path, "/example/")]; object != nil {
			object[len(object)/2]++
		}
		return 0
	}
	if err := (&testCluster{size: 1000}).add(0, b, 1).check(t.Context()); !errors.Is(err, store.ErrDamaged) {
		t.Errorf("got the error %v", err)
	}
	if got, err := Newest(t.Context(), b); got != old(clusterID, 1) {
		t.Errorf("the newest backup is %q, error %v", got, err)
	}
}

// TestLargeBackup needs several parts and several syncs.
func TestLargeBackup(t *testing.T) {
	forEachDestination(t, func(t *testing.T, d Destination) {
		s := (&testCluster{size: 17 << 20}).add(0, d, 1)
		must(t, s.check(t.Context()))
		wantFiles(t, d, name{clusterID, s.Status().NewestAt.Time(), 101}.String())
	})
}

func TestNewest(t *testing.T) {
	d := Dir(t.TempDir())
	if _, err := Newest(t.Context(), d); err == nil {
		t.Error("got no error for an empty directory")
	}
	create(t, d, old(clusterID, 9), old(clusterID, 10), old(clusterID, 11)+partialSuffix)
	if got, err := Newest(t.Context(), d); got != old(clusterID, 10) {
		t.Errorf("got %q, error %v", got, err)
	}
	create(t, d, old("c2", 1))
	if _, err := Newest(t.Context(), d); err == nil || !strings.HasSuffix(err.Error(), old(clusterID, 10)+", "+old("c2", 1)) {
		t.Errorf("got the error %v for two clusters", err)
	}
}
