package durable

import (
	"io"
	"os"
	"testing"
)

// TestSyncOften writes to a pipe, which refuses each sync.
func TestSyncOften(t *testing.T) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	defer w.Close()
	go func() { _, _ = io.Copy(io.Discard, r) }()
	to := SyncOften(w)
	for mib := 1; mib <= 16; mib++ {
		n, err := to.Write(make([]byte, 1<<20))
		if synced := err != nil; n != 1<<20 || synced != (mib%8 == 0) {
			t.Errorf("MiB %d: wrote %d bytes, and got %v", mib, n, err)
		}
	}
}
