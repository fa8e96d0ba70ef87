package backup

import (
	"context"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onced/onced/lab/testenv"
)

// TestOneBackupPerInterval changes the leader during and after a backup, and restarts all nodes.
func TestOneBackupPerInterval(t *testing.T) {
	shared := t.TempDir()
	for name, dirs := range map[string][]string{"shared": {shared, shared}, "separate": {t.TempDir(), t.TempDir()}} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) {
				c := &testCluster{delay: 3 * time.Minute}
				start := func(ctx context.Context) {
					for i, dir := range dirs {
						go c.add(int64(i), Dir(dir), 24).Run(ctx)
						time.Sleep(2 * time.Second)
					}
				}
				ctx, stop := context.WithCancel(t.Context())
				defer stop()
				start(ctx)
				c.wantAttempts(t, 1)
				c.leader.Store(1)
				time.Sleep(20 * time.Minute)
				c.wantAttempts(t, 1)
				stop()
				synctest.Wait()
				start(t.Context())
				time.Sleep(20 * time.Minute)
				c.wantAttempts(t, 1)
				for i := range int64(18) {
					c.leader.Store(i % 2)
					time.Sleep(10 * time.Minute)
				}
				c.wantAttempts(t, 4)
			})
		})
	}
}

func TestFailuresAndMetrics(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		c, d := &testCluster{}, Dir(t.TempDir())
		c.damaged.Store(true)
		leader, follower := c.add(0, d, 1), c.add(1, d, 1)
		go leader.Run(t.Context())
		go follower.Run(t.Context())
		want := func(s *Scheduler, name string, value float64) {
			t.Helper()
			if got := metric(t, s, name); got != value {
				t.Errorf("%s is %g, want %g", name, got, value)
			}
		}
		time.Sleep(time.Minute) // The attempts start after 1, 11, 31, and 71 seconds.
		want(leader, "onced_backup_failures_total", 3)
		want(leader, "onced_backup_age_seconds", 60)
		want(leader, "onced_backup_interval_seconds", 3600)
		if got := leader.Status().Error; !strings.Contains(got, "damaged") {
			t.Errorf("got the error %q", got)
		}
		c.damaged.Store(false)
		time.Sleep(2 * time.Minute)
		want(leader, "onced_backup_age_seconds", 180-71)
		want(follower, "onced_backup_age_seconds", 180-71)
		if got := leader.Status().Error; got != "" {
			t.Errorf("got the error %q after a success", got)
		}
	})
}

// hangingDir never completes a write.
type hangingDir struct{ Dir }

func (hangingDir) write(ctx context.Context, _ string, _ io.Reader, _ int64, _ func(), _ func(io.Reader) error) error {
	<-ctx.Done()
	return ctx.Err()
}

func TestStalledBackup(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		err := new(testCluster).add(0, hangingDir{Dir(t.TempDir())}, 1).check(t.Context())
		if err == nil || !strings.Contains(err.Error(), "no progress") {
			t.Errorf("got the error %v", err)
		}
	})
}
