package store

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/stored"
)

const today = stored.Day(20_826)

func entryAt(level uint32, now onced.Instant, c *command.Command) *command.Entry {
	return &command.Entry{Version: level, StampMs: int64(now), Commands: []*command.Command{c}}
}

func applyOn(t *testing.T, table *Table, day stored.Day, c *command.Command) {
	t.Helper()
	commit(t, table, table.Applied()+1, func(tx *Tx) {
		_, err := fsm.Apply(tx, 1, entryAt(fsm.Version, day.Start(), c))
		must(t, err)
	})
}

func memoOf(day stored.Day, i int) stored.Memo {
	key := id("t", "", fmt.Sprint(day, "-", i))
	return stored.Memo{Day: day, Name: stored.KeyName(key), Value: stored.RequestHash(key, "f", "")}
}

// remember adds the memos with the numbers from first up to end to a day.
func remember(t *testing.T, table *Table, day stored.Day, first, end int) {
	t.Helper()
	for ; first < end; first += admin.MaxItemMemos {
		var memos []stored.Memo
		for i := first; i < min(end, first+admin.MaxItemMemos); i++ {
			memos = append(memos, memoOf(day, i))
		}
		applyOn(t, table, today, fsm.ImportCommand(admin.ImportRequest{Items: []admin.Item{admin.MemoItem(memos)}}))
	}
}

func wantMemos(t *testing.T, table *Table, day stored.Day, count int) {
	t.Helper()
	tx := table.Begin()
	for i := range count {
		want := memoOf(day, i)
		if got, err := tx.Memos(want.Name); err != nil || !slices.Equal(got, []stored.Memo{want}) {
			t.Fatalf("memo %d of %s: got %q, %v", i, day, got, err)
		}
	}
}

func exportedMemos(t *testing.T, table *Table) (all []stored.Memo) {
	t.Helper()
	for from, more := []byte(nil), true; more; more = from != nil {
		items, next, err := table.Export(from)
		must(t, err)
		for _, item := range items {
			if admin.IsMemoID(item.ID) {
				memos, err := item.Memos()
				must(t, err)
				all = append(all, memos...)
			}
		}
		from = next
	}
	return all
}

// TestMemosMatchTheModel applies the same months to this package's table and to one in memory. Entries share transactions,
// responses are detached, the feature level rises, and the node restarts.
func TestMemosMatchTheModel(t *testing.T) {
	t.Parallel()
	outcomes := map[fsm.Outcome]int{}
	for seed := range uint64(6) {
		rng, fs := rand.New(rand.NewPCG(seed, 0)), vfs.NewMem()
		d, err := openMem(t, fs, noFatal(t))
		must(t, err)
		model, now, tx := fsmtest.NewTable(), today.Start(), d.Table().Begin()
		var last onced.ID
		for index := uint64(1); index < 300; index++ {
			now += onced.Instant([]int64{0, 0, 1, 3_600_000, 50_000_000}[rng.IntN(5)])
			key := id(fmt.Sprint("t", rng.IntN(2)), "", fmt.Sprint(rng.IntN(8)))
			var c *command.Command
			switch row, _ := model.Row(last); {
			case row.IsOpen():
				response := &onced.Response{Status: []int{201, 201, 402}[rng.IntN(3)], Body: make([]byte, rng.IntN(2*maxInlineResponse))}
				c = fsm.CompleteCommand(onced.CompleteRequest{ID: last, Token: onced.Token(row.Token), Response: response})
			case rng.IntN(5) == 0:
				c = &command.Command{Kind: &command.Command_Expire{Expire: &command.Expire{Limit: 3}}}
			case rng.IntN(10) == 0:
				c = fsm.ForgetCommand(onced.ForgetRequest{ID: key}, 0)
			case rng.IntN(15) == 0:
				c = fsm.LimitMemoryCommand(uint64(5 + rng.IntN(40)))
			default:
				r := onced.ReserveRequest{ID: key, Owner: fmt.Sprint(index), Fingerprint: fmt.Sprint(rng.IntN(2))}
				if rng.IntN(2) == 0 {
					guard := onced.Guard{Label: "order", Name: "ship", AcrossAccounts: rng.IntN(2) == 0}
					r.Subject = &onced.Subject{Labels: map[string]string{"order": fmt.Sprint(rng.IntN(4))}, OncePer: guard}
				}
				c, last = fsm.ReserveCommand(r.WithDefaults()), key
			}
			if index > 1 && (c.GetExpire() != nil || rng.IntN(4) == 0) {
				must(t, tx.Commit(index, 1))
				memos, err := d.Table().FindMemos("", 1000)
				if diff := cmp.Diff(model.AllMemos(), memos); diff != "" || err != nil || uint64(len(memos)) != model.Meta().Memory.Total() {
					t.Fatalf("seed %d, entry %d: %v, %d counted, %s", seed, index, err, model.Meta().Memory.Total(), diff)
				}
				if rng.IntN(20) == 0 {
					mustClose(t, d)
					d, err = openMem(t, fs, noFatal(t))
					must(t, err)
				}
				tx = d.Table().Begin()
			}
			entry := entryAt(min(admin.MemoryLevel-1+uint32(index/15), fsm.Version), now, c)
			got, err := fsm.Apply(tx, index, entry)
			must(t, err)
			want, err := fsm.Apply(model, index, entry)
			must(t, err)
			if diff := cmp.Diff(want, got, cmpopts.EquateEmpty()) + cmp.Diff(model.Meta(), tx.Meta()); diff != "" {
				t.Fatalf("seed %d, entry %d: %s", seed, index, diff)
			}
			outcomes[got[0].Outcome]++
		}
		mustClose(t, d)
	}
	if outcomes[fsm.OutcomeRemembered] < 30 || outcomes[fsm.OutcomeGuardDone] < 30 {
		t.Errorf("too few reserves were refused: %v", outcomes)
	}
}

// TestMemoFiltersLackNothing lets days outgrow their filters while those are being built, and restarts.
func TestMemoFiltersLackNothing(t *testing.T) {
	t.Parallel()
	const count = 5 * minFilterMemos
	path := t.TempDir()
	d := mustOpen(t, path)
	mustSetTerm(t, d, 1)
	for day := today - 3; day < today; day++ {
		for end := count / 5; end <= count; end += count / 5 {
			remember(t, d.Table(), day, end-count/5, end)
			wantMemos(t, d.Table(), day, end)
		}
	}
	mustClose(t, d)
	table := mustOpen(t, path).Table()
	wantMemos(t, table, today-2, count) // before the filters are built
	remember(t, table, today-2, count, count+1000)
	filters := &table.db.memoFilters
	filters.builds.Wait()
	wantMemos(t, table, today-2, count+1000)
	var suspects int
	for i := range 10_000 {
		suspects += len(filters.suspects(memoOf(today, i).Name, 0, today))
	}
	if bytes := filters.usedBytes(); suspects > 50 || bytes > 4*3*count {
		t.Errorf("filters of %d bytes let %d of 10,000 new names pass", bytes, suspects)
	}
}

func TestForgettingADayLeavesOtherFilesAlone(t *testing.T) {
	t.Parallel()
	table := mustOpen(t, t.TempDir()).Table()
	for day := today - 3; day < today; day++ {
		remember(t, table, day, 0, 1000)
	}
	filesOfMemos := func() (names []string) {
		must(t, table.Purge(t.Context(), silent))
		levels, err := table.db.SSTables()
		must(t, err)
		for _, file := range slices.Concat(levels...) {
			if first, last := file.Smallest.UserKey, file.Largest.UserKey; isMemoKey(last) {
				if !bytes.HasPrefix(first, last[:dayKeyBytes]) {
					t.Errorf("a file has the keys from %q to %q", first, last)
				}
				names = append(names, file.FileNum.String())
			}
		}
		slices.Sort(names)
		return names
	}
	before := filesOfMemos()
	applyOn(t, table, today, fsm.LimitMemoryCommand(2000))
	if after := filesOfMemos(); len(before) != 3 || !slices.Equal(after, before[1:]) {
		t.Errorf("the files of memos were %q, and are %q", before, after)
	}
	remember(t, table, today-2, 1000, 1010) // The transaction that writes them also forgets their day.
	if got := len(exportedMemos(t, table)); got != 1000 {
		t.Errorf("%d memos are left, want 1,000", got)
	}
}

func TestCopiesKeepMemos(t *testing.T) {
	t.Parallel()
	const count = 33 * admin.MaxItemMemos // more than a page of an export
	d := mustOpen(t, t.TempDir())
	applyOn(t, d.Table(), today-2, &command.Command{Kind: &command.Command_InitCluster{InitCluster: &command.InitCluster{ClusterId: "c"}}})
	unswept := id("secret-tenant", "", "secret-key")
	applyOn(t, d.Table(), today-2, fsm.ReserveCommand(onced.ReserveRequest{ID: unswept, Owner: "o"}.WithDefaults()))
	applyOn(t, d.Table(), today-2, fsm.CompleteCommand(onced.CompleteRequest{ID: unswept, Token: 1, Response: &onced.Response{Status: 200}}))
	remember(t, d.Table(), today-1, 0, count)
	exported := exportedMemos(t, d.Table())
	if len(exported) != count+1 || exported[0].Name != stored.KeyName(unswept) {
		t.Errorf("an export has %d memos, want %d, beginning with that of the ended record", len(exported), count+1)
	}
	if encoded := string(stored.AppendMemos(nil, exported...)); strings.Contains(encoded, "secret") {
		t.Error("a memo has a key or a tenant in readable form")
	}
	path := filepath.Join(t.TempDir(), "restored")
	_, err := RestoreBackup(path, bytes.NewReader(readBackup(t, d)), RestoreOptions{NewCluster: newCluster})
	must(t, err)
	wantMemos(t, mustOpen(t, path).Table(), today-1, count)
}

func TestRangesFindDifferentMemos(t *testing.T) {
	t.Parallel()
	const count = 20 * memosPerItem
	checksums := func(harm func(tx *Tx)) map[string]uint64 {
		table := mustOpen(t, t.TempDir()).Table()
		remember(t, table, today-2, 0, count)
		remember(t, table, today-1, 0, count)
		commit(t, table, table.Applied()+1, harm)
		sums := map[string]uint64{}
		for _, item := range readRanges(t, table) {
			name, _ := NameKey(item.Key)
			sums[name.Scope+" "+string(name.Key)] = item.Checksum
		}
		return sums
	}
	intact, victim := checksums(func(*Tx) {}), memoOf(today-1, 7)
	if len(intact) > count/50 {
		t.Errorf("%d memos are compared as %d items", 2*count, len(intact))
	}
	for name, harm := range map[string]func(tx *Tx){
		"lost":    func(tx *Tx) { tx.PutMemo(victim, false) },
		"changed": func(tx *Tx) { tx.PutMemo(stored.Memo{Day: victim.Day, Name: victim.Name, Value: "else"}, true) },
	} {
		var differing []string
		for key, sum := range checksums(harm) {
			if intact[key] != sum {
				differing = append(differing, key)
			}
		}
		if len(differing) != 1 || !strings.HasPrefix(differing[0], admin.MemoScope+" "+victim.Day.String()) {
			t.Errorf("with a %s memo, these items differ: %q", name, differing)
		}
	}
}

// diskOfSize reports a size and its free space.
type diskOfSize struct {
	vfs.FS
	total *atomic.Uint64
	free  uint64
}

func (d diskOfSize) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{TotalBytes: d.total.Load(), AvailBytes: d.free}, nil
}

// TestMemoCapacity checks figures of docs/performance.md.
func TestMemoCapacity(t *testing.T) {
	t.Parallel()
	const gb, mib = 1_000_000_000, 1 << 20
	for _, c := range []struct {
		disk, free uint64
		cache      int64
		backups    int
		millions   uint64
	}{
		{10 * gb, 9 * gb, 460 * mib, 0, 31},
		{10 * gb, 1 * gb, 460 * mib, 0, 31},
		{10 * gb, 9 * gb, 460 * mib, 25, 2},
		{100 * gb, 9 * gb, 460 * mib, 0, 77},
		{90 * gb, 9 * gb, 1800 * mib, 0, 281},
	} {
		size := new(atomic.Uint64)
		size.Store(c.disk)
		d, err := Open(t.TempDir(), Options{Fatal: noFatal(t), CacheBytes: c.cache, FS: diskOfSize{vfs.Default, size, c.free}})
		must(t, err)
		for range 2 {
			if got, err := d.MemoCapacity(c.backups); err != nil || got/1e6 != c.millions {
				t.Errorf("%+v, at a reported size of %d: got %d, %v", c, size.Load(), got, err)
			}
			size.Store(gb)
		}
		mustClose(t, d)
	}
}
