package store

import (
	"context"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/onced/onced/fsm"
	"github.com/onced/onced/lab/testenv"
)

// quotaFS reports its free space as the quota minus the size of the table's files.
type quotaFS struct {
	vfs.FS
	quota *atomic.Int64
}

func tableBytes(root string) (sum int64) {
	_ = filepath.Walk(root, func(path string, file fs.FileInfo, err error) error {
		if err == nil && filepath.Ext(path) == ".sst" { // Files vanish during the walk.
			sum += file.Size()
		}
		return nil
	})
	return sum
}

func (f quotaFS) GetDiskUsage(root string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{AvailBytes: uint64(max(0, f.quota.Load()-tableBytes(root))), TotalBytes: 256 << 20}, nil
}

// TestExpiredRowsLeaveAFullDisk gives compactions far too little room to rewrite the rows that remain.
func TestExpiredRowsLeaveAFullDisk(t *testing.T) {
	for _, seed := range []uint64{0, 1, 2, 18, 22, 26} { // With the last three, Pebble picks only some of the deletions.
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) { expireOnFullDisk(t, rand.New(rand.NewPCG(seed, 0))) })
		})
	}
}

func expireOnFullDisk(t *testing.T, random *rand.Rand) {
	const (
		rowBytes  = 16 << 10
		perFlush  = 8
		room      = 2*slackBytes + 200<<10
		soon      = 100_000 // Rows expire within a second after one of these times.
		muchLater = 10 * soon
	)
	root, disk := t.TempDir(), quotaFS{vfs.Default, new(atomic.Int64)}
	disk.quota.Store(256 << 20)
	d, err := Open(root, Options{Fatal: noFatal(t), CacheBytes: 1 << 20, FS: disk})
	must(t, err)
	defer mustClose(t, d)
	table, body, noise := d.Table(), make([]byte, rowBytes), rand.NewChaCha8([32]byte{})
	flush := func(now int64, write func(*Tx)) {
		commit(t, table, table.Applied()+1, func(tx *Tx) {
			write(tx)
			tx.PutMeta(fsm.Meta{RaisedLevel: layoutLevel, Clock: now})
		})
		must(t, table.Flush())
		time.Sleep(time.Second) // Compactions take no virtual time.
	}

	expiring, remaining := 6+random.IntN(20), random.IntN(16)
	fullAfter := expiring + remaining - random.IntN(5)
	var rows uint64
	for n := range expiring + remaining {
		at := int64(soon)
		if n >= expiring {
			at = muchLater
		}
		if n >= fullAfter {
			disk.quota.Store(0)
		}
		flush(1, func(tx *Tx) {
			for range perFlush {
				rows++
				noise.Read(body)
				tx.PutRow(keyOf(rows), nil, completed(rows, at-random.Int64N(1000), string(body)))
			}
		})
	}
	disk.quota.Store(tableBytes(root) + room)
	d.files.ballast.isLow.Store(true)

	for now := int64(soon); now < soon+1000; {
		now += 200 + random.Int64N(800)
		flush(now, func(tx *Tx) {
			items, err := tx.Due(now, int(rows))
			must(t, err)
			for _, item := range items {
				old, _ := tx.Row(item.ID)
				tx.PutRow(item.ID, old, nil)
			}
		})
	}
	for range 2 { // as a node does
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		t.Log(table.PurgeExpired(ctx, silent))
		<-ctx.Done()
		cancel()
	}
	if got, want := tableBytes(root), int64(remaining+2)*perFlush*rowBytes; got > want {
		t.Errorf("the table has %d bytes, want at most %d", got, want)
	}
	for n := uint64(expiring*perFlush) + 1; n <= rows; n++ {
		if row, err := table.Row(keyOf(n)); row == nil {
			t.Fatalf("row %d is missing: %v", n, err)
		}
	}
}
