package s3test

import (
	"fmt"
	"io"
	"net/http"
	"runtime"
	"sync/atomic"
	"testing"

	"github.com/onced/onced/internal/s3"
)

// Sink accepts uploads and forgets them.
func Sink(w http.ResponseWriter, r *http.Request) {
	io.Copy(io.Discard, r.Body)
	switch q := r.URL.Query(); {
	case q.Has("location"):
		fmt.Fprint(w, "<LocationConstraint>eu-west-1</LocationConstraint>")
	case r.Method == http.MethodPost && q.Has("uploads"):
		fmt.Fprint(w, "<InitiateMultipartUploadResult><UploadId>1</UploadId></InitiateMultipartUploadResult>")
	case r.Method == http.MethodPost:
		fmt.Fprint(w, "<CompleteMultipartUploadResult><Bucket>example</Bucket></CompleteMultipartUploadResult>")
	}
}

// WantStreaming verifies that upload sends size zeros to each provider without allocating that much memory. The requests go
// to a local Sink.
func WantStreaming(t *testing.T, upload func(t *testing.T, c s3.Config, zeros io.Reader, size int64) error) {
	const size = 64 << 20
	var received atomic.Int64
	Redirect(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPut {
			received.Add(r.ContentLength)
		}
		Sink(w, r)
	})
	for _, host := range []string{"storage.googleapis.com", "s3.eu-west-1.amazonaws.com", "store.example"} {
		t.Run(host, func(t *testing.T) {
			c := s3.Config{Endpoint: "https://" + host, Bucket: "example", AccessKeyFile: keyFile(t, testAccess), SecretKeyFile: keyFile(t, testSecret)}
			received.Store(0)
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			if err := upload(t, c, io.LimitReader(zeros{}, size), size); err != nil {
				t.Fatal(err)
			}
			runtime.ReadMemStats(&after)
			if allocated := after.TotalAlloc - before.TotalAlloc; allocated > size*3/4 || received.Load() != size {
				t.Errorf("allocated %d bytes to send %d of %d", allocated, received.Load(), size)
			}
		})
	}
}

type zeros struct{}

func (zeros) Read(p []byte) (int, error) {
	clear(p)
	return len(p), nil
}
