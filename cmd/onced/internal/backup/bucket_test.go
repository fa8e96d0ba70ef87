package backup

import (
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/internal/s3"
	"github.com/onced/onced/lab/s3test"
	"github.com/onced/onced/lab/testenv"
)

const twoParts = 16<<20 + 1

func TestBucketDoesNotHoldBackupInMemory(t *testing.T) {
	s3test.WantStreaming(t, func(t *testing.T, c s3.Config, zeros io.Reader, size int64) error {
		b, err := OpenBucket(c)
		must(t, err)
		return b.put(t.Context(), "file", zeros, size, func() {})
	})
}

// TestPartsHaveChecksums also verifies that a part is sent again after an overload. The server compares the checksums.
func TestPartsHaveChecksums(t *testing.T) {
	b, server := newBucket(t)
	overloaded := false
	server.Fail = func(r *http.Request) int {
		if r.Method == http.MethodPut && r.Header.Get("Content-Md5") == "" {
			t.Errorf("%s has no checksum", r.URL)
		}
		if r.URL.Query().Get("partNumber") == "2" && !overloaded {
			overloaded = true
			return http.StatusServiceUnavailable
		}
		return 0
	}
	must(t, (&testCluster{size: twoParts}).add(0, b, 1).check(t.Context()))
	if !overloaded {
		t.Error("there was no second part")
	}
}

func TestFailedUploadLeavesNoParts(t *testing.T) {
	for _, failure := range []string{"refused part", "refused completion", "shutdown"} {
		t.Run(failure, func(t *testing.T) {
			t.Parallel()
			b, server := newBucket(t)
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			server.Fail = func(r *http.Request) int {
				q := r.URL.Query()
				switch {
				case failure == "shutdown" && q.Get("partNumber") == "2":
					cancel()
					fallthrough
				case r.Method == http.MethodGet && q.Has("uploads"), // The key cannot list uploads.
					failure == "refused part" && q.Get("partNumber") == "2",
					failure == "refused completion" && r.Method == http.MethodPost && q.Has("uploadId"):
					return http.StatusForbidden
				}
				return 0
			}
			if err := (&testCluster{size: twoParts}).add(0, b, 1).check(ctx); err == nil || server.Uploads() != 0 {
				t.Errorf("got the error %v, and %d uploads are left", err, server.Uploads())
			}
			wantFiles(t, b)
		})
	}
}

// TestNextBackupDeletesParts interrupts an upload with an outage, in which it cannot be aborted.
func TestNextBackupDeletesParts(t *testing.T) {
	b, server := newBucket(t)
	server.Fail = func(*http.Request) int {
		if server.Verbs["part"] > 0 {
			return http.StatusForbidden
		}
		return 0
	}
	c := &testCluster{size: twoParts}
	s := c.add(0, b, 1)
	if err := s.check(t.Context()); err == nil || server.Uploads() != 1 {
		t.Fatalf("got the error %v, and %d uploads are left", err, server.Uploads())
	}
	server.Fail, c.size = nil, 1
	must(t, s.check(t.Context()))
	if server.Uploads() != 0 {
		t.Error("the parts are left")
	}
	wantFiles(t, b, name{clusterID, s.Status().NewestAt.Time(), 102}.String())
}

// slowLink is a connection that needs some time for each write.
type slowLink struct {
	net.Conn
	delay time.Duration
}

func (l slowLink) Write(p []byte) (int, error) {
	if len(p) > 2000 { // only for the body of the backup
		time.Sleep(l.delay)
	}
	return l.Conn.Write(p)
}

// TestSlowUpload sends one part for much longer than stallTimeout, in virtual time.
func TestSlowUpload(t *testing.T) {
	for delay, want := range map[time.Duration]string{stallTimeout / 10: "", 2 * stallTimeout: "no progress for 5m0s"} {
		server := s3test.New(t)
		testenv.InVirtualTime(t, func(t *testing.T) {
			s3test.Dial(t, &http.Transport{DisableKeepAlives: true, DialContext: func(context.Context, string, string) (net.Conn, error) {
				return slowLink{server.Pipe(), delay}, nil
			}})
			b, err := OpenBucket(server.Config)
			must(t, err)
			start := time.Now()
			err = (&testCluster{size: 1 << 20}).add(0, b, 1).check(t.Context())
			if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) || time.Since(start) < stallTimeout {
				t.Errorf("with writes of %s: got the error %v after %s", delay, err, time.Since(start))
			}
			time.Sleep(delay) // The last write ends.
		})
	}
}
