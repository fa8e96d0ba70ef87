package store

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/hashicorp/raft"

	"github.com/onced/onced/lab/faultfs"
	"github.com/onced/onced/lab/testenv"
)

// testLog is a log without a data directory around it.
type testLog struct {
	*LogStore
	t       testing.TB
	disk    vfs.FS
	fatal   func(error)
	covered uint64 // by the newest snapshot
	segment int64  // size of the segments
}

func newTestLog(t testing.TB, disk vfs.FS) *testLog {
	t.Helper()
	l := &testLog{t: t, disk: disk, fatal: noFatal(t), segment: 8 << 10}
	if err := disk.MkdirAll("data/raft", 0o700); err != nil {
		t.Fatal(err)
	}
	for _, dir := range []string{"/", "data"} {
		f, err := disk.OpenDir(dir)
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(f.Sync(), f.Close()); err != nil {
			t.Fatal(err)
		}
	}
	return l
}

func (l *testLog) open() (err error) {
	f := newFiles(l.disk, "data", newGuard(time.Minute, l.fatal))
	l.LogStore, err = openLog(f, l.segment, func() uint64 { return l.covered })
	return err
}

func (l *testLog) mustOpen() {
	l.t.Helper()
	if err := l.open(); err != nil {
		l.t.Fatal(err)
	}
}

func (l *testLog) mustClose() {
	l.t.Helper()
	if err := l.close(); err != nil {
		l.t.Fatal(err)
	}
}

func (l *testLog) mustStore(entries []*raft.Log) {
	l.t.Helper()
	if err := l.StoreLogs(entries); err != nil {
		l.t.Fatal(err)
	}
}

// makeEntries makes entries with different contents.
func makeEntries(first, last, term uint64, size int) (entries []*raft.Log) {
	for i := first; i <= last; i++ {
		entries = append(entries, &raft.Log{Index: i, Term: term, Type: raft.LogCommand, Data: bytes.Repeat([]byte{byte(i), byte(term), 3}, size/3+1)[:size]})
	}
	return entries
}

// checkLog verifies that the log has exactly the given entries, in memory and on disk.
func checkLog(t testing.TB, l *LogStore, want []*raft.Log) {
	t.Helper()
	var first, last uint64
	if len(want) > 0 {
		first, last = want[0].Index, want[len(want)-1].Index
	}
	low, _ := l.FirstIndex()
	high, _ := l.LastIndex()
	if low != first || high != last {
		t.Fatalf("the log has entries %d to %d, expected %d to %d", low, high, first, last)
	}
	for _, w := range want {
		var cached, stored raft.Log
		if err := l.GetLog(w.Index, &cached); err != nil || !sameEntry(&cached, w) {
			t.Fatalf("entry %d of %d to %d: %+v, %v", w.Index, first, last, cached, err)
		}
		if err := l.read(w.Index, &stored); err != nil || !sameEntry(&stored, w) {
			t.Fatalf("entry %d of %d to %d on disk: %+v, %v", w.Index, first, last, stored, err)
		}
	}
	for _, i := range []uint64{first - 1, last + 1} {
		if err := l.GetLog(i, new(raft.Log)); !errors.Is(err, raft.ErrLogNotFound) {
			t.Fatalf("entry %d, next to %d to %d: %v", i, first, last, err)
		}
	}
}

func sameEntry(a, b *raft.Log) bool {
	return a.Index == b.Index && a.Term == b.Term && a.Type == b.Type && a.AppendedAt.Equal(b.AppendedAt) &&
		bytes.Equal(a.Data, b.Data) && bytes.Equal(a.Extensions, b.Extensions)
}

// TestEntryRoundTrip covers all fields of raft.Log, and fails if a new one appears.
func TestEntryRoundTrip(t *testing.T) {
	full := raft.Log{
		Index: 1 << 60, Term: 1 << 61, Type: raft.LogConfiguration, Data: []byte("data"), Extensions: []byte("ext"),
		AppendedAt: time.Date(2026, 11, 30, 1, 2, 3, 456789, time.UTC),
	}
	for i, v := 0, reflect.ValueOf(full); i < v.NumField(); i++ {
		if v.Field(i).IsZero() {
			t.Errorf("%s is not part of this test", v.Type().Field(i).Name)
		}
	}
	for _, want := range []raft.Log{full, {Index: 1}, {Index: 2, Extensions: []byte("x")}} {
		value := appendEntry(nil, &want)[entryHeader:]
		var got raft.Log
		if err := decodeEntry(value, &got); err != nil || !sameEntry(&got, &want) {
			t.Errorf("%+v became %+v, %v", want, got, err)
		}
		for i := range len(value) - len(want.Data) {
			if err := decodeEntry(value[:i], &got); !errors.Is(err, ErrDamaged) {
				t.Errorf("the first %d of %d bytes: %v", i, len(value), err)
			}
		}
	}
}

// TestLogModel appends, deletes, and reopens at random, and compares the log with a slice.
func TestLogModel(t *testing.T) {
	rng := rand.New(rand.NewPCG(5, 6))
	l := newTestLog(t, vfs.NewMem())
	l.mustOpen()
	defer func() { l.mustClose() }()
	l.cache.limit = 4000 // so that some entries are read from disk
	var want []*raft.Log
	next, term := uint64(1), uint64(1)
	for range 600 {
		switch n := len(want); {
		case rng.IntN(30) == 0:
			l.mustClose()
			l.mustOpen()
			l.cache.limit = 4000
		case n > 0 && rng.IntN(15) == 0: // behind a snapshot
			cut := 1 + rng.IntN(n)
			if err := l.DeleteRange(want[0].Index, want[cut-1].Index); err != nil {
				t.Fatal(err)
			}
			want = want[cut:]
		case n > 0 && rng.IntN(15) == 0: // entries that another leader replaces
			cut := rng.IntN(n)
			next, term = want[cut].Index, term+1
			if err := l.DeleteRange(next, want[n-1].Index); err != nil {
				t.Fatal(err)
			}
			want = want[:cut]
		case rng.IntN(60) == 0: // an installed snapshot that extends beyond the log
			next += 1 + rng.Uint64N(100)
			l.covered = next - 1
			want = nil
			fallthrough
		default:
			batch := makeEntries(next, next+rng.Uint64N(5), term, rng.IntN(900))
			l.mustStore(batch)
			want, next = append(want, batch...), next+uint64(len(batch))
		}
		checkLog(t, l.LogStore, want)
		if r := &l.cache; r.bytes > r.limit || (len(r.entries) == 0) != (r.bytes == 0) {
			t.Fatalf("%d entries of %d bytes in memory, at most %d", len(r.entries), r.bytes, r.limit)
		}
	}
}

func TestLogRefusesGaps(t *testing.T) {
	l := newTestLog(t, vfs.NewMem())
	l.covered = 22
	want := makeEntries(1, 20, 1, 10)
	l.mustOpen()
	l.mustStore(want)
	l.mustClose()
	for what, index := range map[string]uint64{"entry 23 is missing": 24, "entry 4 exists": 4} {
		var dead fatalErrors
		l.fatal = dead.fatal
		l.mustOpen()
		if err := l.StoreLogs(makeEntries(index, index, 1, 10)); err == nil || len(dead.all()) != 1 {
			t.Errorf("%s, but entry %d was stored: %v, Fatal got %v", what, index, err, dead.all())
		}
		l.mustClose()
	}
	l.fatal = noFatal(t)
	l.mustOpen()
	defer l.mustClose()
	if err := l.DeleteRange(5, 9); err == nil {
		t.Error("entries 5 to 9 were deleted")
	}
	checkLog(t, l.LogStore, want)
	for _, tc := range []struct{ from, to, first, last uint64 }{{0, 3, 4, 20}, {1, 3, 4, 20}, {18, 99, 4, 17}, {0, math.MaxUint64, 1, 0}} {
		if err := l.DeleteRange(tc.from, tc.to); err != nil {
			t.Fatal(err)
		}
		checkLog(t, l.LogStore, want[tc.first-1:max(tc.last, tc.first-1)])
	}
	if got := l.BytesAfter(0); got != 0 {
		t.Errorf("an empty log has %d bytes", got)
	}
}

func TestClosedLog(t *testing.T) {
	l := newTestLog(t, vfs.NewMem())
	l.mustOpen()
	l.mustStore(makeEntries(1, 20, 1, 10))
	l.mustClose()
	for call, err := range map[string]error{"StoreLogs": l.StoreLogs(makeEntries(21, 21, 1, 10)), "DeleteRange": l.DeleteRange(1, 2)} {
		if !errors.Is(err, ErrClosed) {
			t.Errorf("%s after close: got the error %v, want ErrClosed", call, err)
		}
	}
}

// TestGapAfterSnapshot covers raft#697: a follower keeps its log when it installs a snapshot, and continues after the
// snapshot.
func TestGapAfterSnapshot(t *testing.T) {
	path := t.TempDir()
	d := mustOpen(t, path)
	if _, monotonic := any(d.Logs()).(raft.MonotonicLogStore); monotonic {
		t.Error("Raft would empty the log after installing a snapshot")
	}
	if err := d.Logs().StoreLogs(makeEntries(1, 20, 1, 10)); err != nil {
		t.Fatal(err)
	}
	fill(t, d.Table(), 1, 1000)
	mustSetTerm(t, d, 1)
	if _, err := take(d, 1000, 1); err != nil {
		t.Fatal(err)
	}
	want := makeEntries(1001, 1100, 1, 10)
	if err := d.Logs().StoreLogs(want); err != nil {
		t.Fatal(err)
	}
	mustClose(t, d)
	checkLog(t, mustOpen(t, path).Logs(), want)
}

// image returns the files of a log that is in use, as a crash would leave them.
func (l *testLog) image() map[string][]byte {
	l.t.Helper()
	image := map[string][]byte{}
	for _, dir := range []string{raftDir, logDir} {
		names, err := l.files.List(l.files.path(dir))
		if err != nil {
			l.t.Fatal(err)
		}
		for _, name := range names {
			path := l.files.path(dir, name)
			if info, err := l.files.Stat(path); err != nil || info.IsDir() || name == "LOCK" {
				continue
			}
			data, err := l.files.read(path)
			if err != nil {
				l.t.Fatal(err)
			}
			image[path] = data
		}
	}
	return image
}

// openImage opens the log that an image has with one file changed.
func openImage(t testing.TB, image map[string][]byte, path string, data []byte) (*testLog, error) {
	t.Helper()
	l := newTestLog(t, vfs.NewMem())
	if err := l.disk.MkdirAll("data/raft/log", 0o700); err != nil {
		t.Fatal(err)
	}
	f := files{FS: l.disk, root: "data"}
	for name, was := range image {
		if name == path {
			was = data
		}
		if err := f.writeSynced(name, slices.Clone(was)); err != nil { // Write may change its argument
			t.Fatal(err)
		}
	}
	l.fatal = func(error) {}
	return l, l.open()
}

// newestSegment returns the path of the current segment.
func newestSegment(image map[string][]byte) (newest string) {
	for path := range image {
		if strings.HasSuffix(path, ".log") {
			newest = max(newest, path)
		}
	}
	return newest
}

// makeSegment makes a log with a single segment. It returns the log's image, the offset at which each append ends,
// and the entries.
func makeSegment(t *testing.T, sizes ...int) (image map[string][]byte, ends []int, entries []*raft.Log) {
	t.Helper()
	l := newTestLog(t, vfs.NewMem())
	l.mustOpen()
	defer l.mustClose()
	for _, size := range sizes {
		next := uint64(len(entries) + 1)
		batch := makeEntries(next, next+1, 1, size)
		l.mustStore(batch)
		entries = append(entries, batch...)
		image = l.image()
		ends = append(ends, int(l.current().end))
	}
	return image, ends, entries
}

// TestTornAppend keeps only parts of the last append, as a crash may do: its beginning, its end, or pieces. The log
// must have all earlier appends and accept new ones.
func TestTornAppend(t *testing.T) {
	image, ends, entries := makeSegment(t, 100, 100, 100)
	segment := newestSegment(image)
	whole := image[segment]
	from, to := ends[1], ends[2]
	zero := func(b []byte) { copy(b, make([]byte, len(b))) }
	rng := rand.New(rand.NewPCG(1, 2))
	for n := from; n < to; n += 3 {
		beginning, end, pieces := slices.Clone(whole), slices.Clone(whole), slices.Clone(whole)
		zero(beginning[n:to])
		zero(end[from : n+1])
		for at := from; at < to; at += 8 {
			if rng.IntN(2) == 0 {
				zero(pieces[at:min(at+8, to)])
			}
		}
		for name, torn := range map[string][]byte{"beginning": beginning, "end": end, "pieces": pieces} {
			if bytes.Equal(torn, whole) {
				continue
			}
			l, err := openImage(t, image, segment, torn)
			if err != nil {
				t.Fatalf("%s, at %d of %d to %d: %v", name, n, from, to, err)
			}
			checkLog(t, l.LogStore, entries[:4])
			more := makeEntries(5, 5, 2, rng.IntN(150))
			l.mustStore(more)
			l.mustClose()
			l.mustOpen()
			checkLog(t, l.LogStore, slices.Concat(entries[:4], more))
			l.mustClose()
		}
	}
}

// TestChangedFileLosesNothing changes, empties, or truncates each file of a log with several segments, deletions, and
// replaced entries. The log must be either refused or complete.
func TestChangedFileLosesNothing(t *testing.T) {
	l := newTestLog(t, vfs.NewMem())
	l.mustOpen()
	l.mustStore(makeEntries(1, 30, 1, 500))
	l.mustClose()
	l.mustOpen()
	if err := errors.Join(l.DeleteRange(20, 30), l.DeleteRange(1, 3)); err != nil {
		t.Fatal(err)
	}
	l.mustStore(makeEntries(20, 25, 2, 500))
	l.mustClose()
	l.mustOpen()
	want := slices.Concat(makeEntries(4, 19, 1, 500), makeEntries(20, 25, 2, 500))
	checkLog(t, l.LogStore, want)
	image := l.image()
	l.mustClose()
	refused := 0
	check := func(what, path string, data []byte) {
		t.Helper()
		l, err := openImage(t, image, path, data)
		if err != nil {
			refused++
			return
		}
		defer func() {
			if t.Failed() {
				t.Log(what)
			}
		}()
		checkLog(t, l.LogStore, want)
		l.mustClose()
	}
	for path, data := range image {
		for at := 0; at < len(data); at += max(1, len(data)/150) {
			changed := slices.Clone(data)
			changed[at] ^= 1 << (at % 8)
			check(fmt.Sprintf("%s, byte %d of %d", path, at, len(data)), path, changed)
		}
		check(path+" empty", path, nil)
		check(path+" cut short", path, data[:len(data)/2])
	}
	if refused < 100 {
		t.Errorf("only %d logs were refused", refused)
	}
}

// TestUnreadableEntryEndsTheProcess covers a read error. Without a call to Fatal, Raft would panic or retry forever.
func TestUnreadableEntryEndsTheProcess(t *testing.T) {
	var failing atomic.Bool
	disk := faultfs.New(vfs.NewMem(), func(op faultfs.Op) error {
		if failing.Load() && op.Kind == errorfs.OpFileReadAt {
			return errorfs.ErrInjected
		}
		return nil
	})
	l := newTestLog(t, disk)
	l.mustOpen()
	l.mustStore(makeEntries(1, 500, 1, 1000))
	l.mustClose()
	var dead fatalErrors
	l.fatal = dead.fatal
	l.mustOpen()
	failing.Store(true)
	for i := uint64(1); i <= 500 && len(dead.all()) == 0; i++ {
		if err := l.GetLog(i, new(raft.Log)); err != nil && !errors.Is(err, errorfs.ErrInjected) {
			t.Errorf("entry %d: %v", i, err)
		}
	}
	if errs := dead.all(); len(errs) != 1 || !errors.Is(errs[0], errorfs.ErrInjected) {
		t.Errorf("Fatal got %v", errs)
	}
	failing.Store(false)
	l.mustClose()
}

// logState describes a log during a call: its entries before and after the call takes effect.
type logState struct {
	before, after []*raft.Log
	covered       uint64
}

// TestLogPowerLoss simulates a power loss during each write of a sequence of appends and deletions. Acknowledged
// calls must have taken effect, the call in flight may have, and the log must accept new entries.
func TestLogPowerLoss(t *testing.T) {
	for _, unsynced := range []int{0, 50, 100} {
		p := newPowerLoss(unsynced)
		l := newTestLog(t, p.disk())
		l.mustOpen()
		var now []*raft.Log
		call := func(after []*raft.Log, call func() error) {
			t.Helper()
			p.call(t, logState{now, after, l.covered}, call)
			now = after
		}
		store := func(first, last, term uint64, size int) {
			if first%5 == 0 && !l.spare.ready { // Some segments come from a spare.
				call(now, l.writeSpare)
				l.spare.ready = true
			}
			entries := makeEntries(first, last, term, size)
			if l.covered > 0 && len(now) > 0 && now[0].Index < l.covered {
				now = slices.Clone(now)
				call(entries, func() error { return l.StoreLogs(entries) })
				return
			}
			call(slices.Concat(now, entries), func() error { return l.StoreLogs(entries) })
		}
		for i := uint64(1); i <= 23; i += 2 {
			store(i, i+1, 1, 400)
		}
		call(now[9:], func() error { return l.DeleteRange(1, 9) })
		call(now[:8], func() error { return l.DeleteRange(18, 24) })
		const large = 3000 // several appends fill a segment
		store(18, 20, 2, large)
		for i := uint64(21); i <= 40; i++ {
			store(i, i, 2, large)
		}
		call(now[10:], func() error { return l.DeleteRange(10, 19) })
		l.covered = 100 // an installed snapshot
		store(101, 102, 3, 400)
		store(103, 104, 3, 400)
		call(nil, func() error { return l.DeleteRange(101, 104) })
		p.set(nil)
		l.mustClose()
		for n, o := range p.outcomes {
			state := o.during.(logState)
			again := newTestLog(t, o.disk)
			again.covered = state.covered
			if err := again.open(); err != nil {
				t.Fatalf("%d%% unsynced, outcome %d, before %s: %v", unsynced, n, o.before, err)
			}
			want := state.before
			if !again.has(want) && again.has(state.after) {
				want = state.after
			}
			checkLog(t, again.LogStore, want)
			last, _ := again.LastIndex()
			last = max(last, state.covered)
			again.mustStore(makeEntries(last+1, last+1, 9, 50))
			again.mustClose()
		}
		if len(p.outcomes) < 60 {
			t.Errorf("only %d outcomes", len(p.outcomes))
		}
	}
}

// has reports whether the log's first and last entries are those of the given ones.
func (l *testLog) has(entries []*raft.Log) bool {
	if len(entries) == 0 {
		return l.bounds.first == l.bounds.next
	}
	first, last := entries[0], entries[len(entries)-1]
	var stored raft.Log
	return l.bounds == logBounds{first.Index, last.Index + 1} && l.read(last.Index, &stored) == nil && stored.Term == last.Term
}

// TestKilledBeforeTheSync kills a process between writing an append and syncing it. The next process finds the append
// in the page cache. After it has opened the log, a power loss must not remove the append.
func TestKilledBeforeTheSync(t *testing.T) {
	fs := vfs.NewCrashableMem()
	var dying atomic.Bool
	l := newTestLog(t, faultfs.New(fs, func(op faultfs.Op) error {
		if dying.Load() && faultfs.IsSync(op) {
			return errPowerLost
		}
		return nil
	}))
	var dead fatalErrors
	l.fatal = dead.fatal
	l.mustOpen()
	l.mustStore(makeEntries(1, 2, 1, 100))
	dying.Store(true)
	if err := l.StoreLogs(makeEntries(3, 4, 1, 100)); !errors.Is(err, errPowerLost) {
		t.Fatalf("without a sync: %v", err)
	}
	if errs := dead.all(); len(errs) != 1 || !errors.Is(errs[0], errPowerLost) {
		t.Errorf("Fatal got %v", errs)
	}
	_ = l.close()
	next := newTestLog(t, fs)
	next.mustOpen()
	seen := makeEntries(1, 4, 1, 100)
	checkLog(t, next.LogStore, seen)
	after := newTestLog(t, fs.CrashClone(vfs.CrashCloneCfg{}))
	next.mustClose()
	after.mustOpen()
	checkLog(t, after.LogStore, seen)
	after.mustClose()
}

// TestOpenRewritesTheLastFrame covers a failed sync, after which Linux can keep a frame in the page cache and treat it as
// written. Another sync alone would not make it durable.
func TestOpenRewritesTheLastFrame(t *testing.T) {
	const synced = -1
	var ops []int64 // the offset of each write to a segment, or synced
	l := newTestLog(t, faultfs.New(vfs.NewMem(), func(op faultfs.Op) error {
		switch {
		case !strings.HasSuffix(op.Path, ".log"):
		case op.Kind == errorfs.OpFileWriteAt:
			ops = append(ops, op.Offset)
		case faultfs.IsSync(op):
			ops = append(ops, synced)
		}
		return nil
	}))
	l.mustOpen()
	last := l.current().end
	l.mustStore(makeEntries(1, 2, 1, 100))
	next := l.current().end
	l.mustClose()
	ops = nil
	l.mustOpen()
	defer l.mustClose()
	if want := []int64{last, synced, next, synced}; !slices.Equal(ops, want) {
		t.Errorf("got the writes and syncs %v, expected %v", ops, want)
	}
}

var errPowerLost = errors.New("the power is lost")

// TestAppendSyncsOnce limits the cost of an append, regardless of the number of entries. Together with the number of
// appends for 1,000 pairs (cluster.TestCostOfPairs) this bounds the number of syncs.
func TestAppendSyncsOnce(t *testing.T) {
	var syncs atomic.Int64
	l := newTestLog(t, faultfs.New(vfs.NewMem(), func(op faultfs.Op) error {
		if faultfs.IsSync(op) {
			syncs.Add(1)
		}
		return nil
	}))
	l.segment = 1 << 20
	l.mustOpen()
	defer l.mustClose()
	const appends = 50
	before := syncs.Load()
	for i := range uint64(appends) {
		l.mustStore(makeEntries(3*i+1, 3*i+3, 1, 500))
	}
	if got := syncs.Load() - before; got != appends {
		t.Errorf("%d appends took %d syncs, expected one each", appends, got)
	}
}

// TestAppendsDoNotWaitForRemovals appends while the disk is removing an old segment.
func TestAppendsDoNotWaitForRemovals(t *testing.T) {
	removing, finish := make(chan struct{}), make(chan struct{})
	var once sync.Once
	l := newTestLog(t, faultfs.New(vfs.NewMem(), func(op faultfs.Op) error {
		if op.Kind == errorfs.OpRemove {
			once.Do(func() {
				close(removing)
				<-finish
			})
		}
		return nil
	}))
	l.mustOpen()
	defer l.mustClose()
	l.mustStore(makeEntries(1, 1, 1, 6000)) // each segment has room for one of these
	l.mustStore(makeEntries(2, 2, 1, 6000))
	deleted := make(chan error)
	go func() { deleted <- l.DeleteRange(1, 1) }()
	<-removing
	l.mustStore(makeEntries(3, 3, 1, 6000))
	close(finish)
	if err := <-deleted; err != nil {
		t.Error(err)
	}
}

// TestDiskUseIsBounded appends while a snapshot loop deletes old entries.
func TestDiskUseIsBounded(t *testing.T) {
	t.Parallel()
	path := t.TempDir()
	d := mustOpen(t, path)
	const kept = 100
	for i := uint64(1); i <= 3000; i += 10 {
		if err := d.Logs().StoreLogs(makeEntries(i, i+9, 1, 50_000)); err != nil { // 150 MB in total
			t.Fatal(err)
		}
		if i > kept {
			if err := d.Logs().DeleteRange(0, i-kept); err != nil {
				t.Fatal(err)
			}
		}
	}
	var bytes int64
	err := filepath.Walk(filepath.Join(path, logDir), func(_ string, info os.FileInfo, err error) error {
		if err == nil && !info.IsDir() {
			bytes += info.Size()
		}
		return nil // files may disappear
	})
	if err != nil || bytes > 80<<20 {
		t.Errorf("the log takes %d MB: %v", bytes>>20, err)
	}
	mustClose(t, d)
}

// duringSync appends the entries 3 and 4, and calls f after they are written. Their sync lasts until it gets its result
// from end. touched counts the changes to the disk after that sync has begun.
func duringSync(t *testing.T, fatal func(error), f func(l *testLog, touched *atomic.Int32, end func(error) error)) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		var written, syncing atomic.Bool
		var touched atomic.Int32
		result, appended := make(chan error), make(chan error)
		l := newTestLog(t, faultfs.New(vfs.NewMem(), func(op faultfs.Op) error {
			if written.Load() && faultfs.IsSync(op) && !syncing.Swap(true) {
				return <-result
			}
			if syncing.Load() && faultfs.IsWrite(op) {
				touched.Add(1)
			}
			return nil
		}))
		l.fatal = fatal
		l.mustOpen()
		l.mustStore(makeEntries(1, 2, 1, 100))
		go func() { appended <- l.Append(makeEntries(3, 4, 1, 100), func() { written.Store(true) }) }()
		synctest.Wait()
		checkLog(t, l.LogStore, makeEntries(1, 4, 1, 100))
		f(l, &touched, func(err error) error {
			result <- err
			return <-appended
		})
	})
}

// TestChangesWaitForTheSync checks that at most one frame is unsynced, as recovery assumes.
func TestChangesWaitForTheSync(t *testing.T) {
	for name, change := range map[string]func(*testLog) error{
		"append":                func(l *testLog) error { return l.StoreLogs(makeEntries(5, 5, 1, 100)) },
		"append with a seal":    func(l *testLog) error { return l.StoreLogs(makeEntries(5, 5, 1, int(l.segment))) },
		"deletion at the start": func(l *testLog) error { return l.DeleteRange(1, 1) },
		"deletion at the end":   func(l *testLog) error { return l.DeleteRange(4, 4) },
		"new segment":           func(l *testLog) error { _, err := l.StartSegment(); return err },
		"close":                 func(l *testLog) error { return l.close() },
	} {
		duringSync(t, noFatal(t), func(l *testLog, touched *atomic.Int32, end func(error) error) {
			changed := make(chan error, 1)
			go func() { changed <- change(l) }()
			synctest.Wait()
			if len(changed) > 0 || touched.Load() > 0 {
				t.Errorf("%s has not waited for the sync", name)
			}
			if err := errors.Join(end(nil), <-changed, l.close()); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		})
	}
}

func TestFailedSyncAfterTheWriteIsFatal(t *testing.T) {
	for _, tc := range []struct {
		takes time.Duration
		err   error
		want  string
	}{{0, errPowerLost, "the power is lost"}, {2 * time.Minute, nil, "the disk has stalled"}} {
		var dead fatalErrors
		duringSync(t, dead.fatal, func(l *testLog, _ *atomic.Int32, end func(error) error) {
			time.Sleep(tc.takes)
			if err, all := end(tc.err), dead.all(); err == nil || len(all) != 1 || !strings.Contains(all[0].Error(), tc.want) {
				t.Errorf("Append returned %v, and Fatal got %v; want %q", err, all, tc.want)
			}
		})
	}
}
