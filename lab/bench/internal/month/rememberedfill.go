package month

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"iter"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/stored"
	"github.com/onced/onced/lab/bench/report"
	"github.com/onced/onced/store"
)

// This file fills the tables of MeasureRemembered.
//
// Their clocks are in the future. A node never sets the cluster's time back, so it continues where its table has stopped.
// Therefore, a kept table does not age, and a step can choose the time at which its copy starts.

var (
	// midnight is when the cluster forgets oldestDay.
	midnight = time.Date(2100, time.March, 1, 0, 0, 0, 0, time.UTC)
	// sweepStart is when the records begin to expire. They were completed a day earlier, on sweptDay.
	sweepStart = midnight.Add(12 * time.Hour)

	sweptDay  = stored.DayOf(onced.InstantOf(midnight)) - 1
	oldestDay = sweptDay - stored.RememberedDays
)

const (
	// sweepRate is the number of records that expire per second.
	sweepRate = 10_000
	// samplesPerDay is how many memos of a filled day belong to known requests. The others are random bytes.
	samplesPerDay = 100
)

// memory describes a table with a day of records. Unless it is the baseline, it also has memos of the 30 days before.
type memory struct {
	keysPerDay int
	isBaseline bool
}

func (m memory) String() string {
	records := report.Number(float64(m.keysPerDay)) + " records"
	if m.isBaseline {
		return records
	}
	return report.Number(float64(m.memos())) + " remembered keys and " + records
}

func (m memory) memos() int { return stored.RememberedDays * m.keysPerDay }

// cacheBytes returns a cache_size with which the limit is above the number of memos. The baseline gets the same.
func (m memory) cacheBytes() int64 {
	const bytesPerMemo = 7
	return max(history{keys: m.keysPerDay}.cacheBytes(), bytesPerMemo*int64(m.memos()))
}

// sample returns the number in filled of the first known request of a day. The records have the numbers below keysPerDay.
func (m memory) sample(d stored.Day) int { return m.keysPerDay + int(d-oldestDay)*samplesPerDay }

func (m memory) write(ctx context.Context, w *writer, progress io.Writer) error {
	first := sweepStart.Add(-day)
	w.initCluster(sweptDay.Start().Time())
	retention := day
	if m.isBaseline {
		retention -= time.Millisecond // Such a record leaves no memo.
	} else {
		m.writeMemos(ctx, w, progress)
	}
	meter := newMeter(progress, m.keysPerDay, "records")
	for i := 0; i < m.keysPerDay && w.err == nil && ctx.Err() == nil; i++ {
		if i%keysPerWrite == 0 {
			w.commit()
			meter.show(i)
		}
		w.pair(first.Add(time.Duration(i)*time.Second/sweepRate), 0, filledRequest(i, retention), i)
	}
	w.commit()
	return errors.Join(w.err, ctx.Err())
}

// writeMemos imports the memos in the order of their names, as from an export.
func (m memory) writeMemos(ctx context.Context, w *writer, progress io.Writer) {
	meter := newMeter(progress, m.memos(), "remembered keys")
	var memos []stored.Memo
	for d := oldestDay; d < sweptDay; d++ {
		done := int(d-oldestDay) * m.keysPerDay
		for memo := range m.memosOf(d) {
			memos = append(memos, memo)
			if done++; len(memos) < admin.MaxItemMemos && done < m.memos() {
				continue
			}
			w.apply(sweptDay.Start().Time(), fsm.ImportCommand(admin.ImportRequest{Items: []admin.Item{admin.MemoItem(memos)}}))
			w.commit()
			if w.err != nil || ctx.Err() != nil {
				return
			}
			memos = memos[:0]
			meter.show(done)
		}
	}
	if total := w.table.Meta().Memory.Total(); total != uint64(m.memos()) {
		w.err = fmt.Errorf("the table remembers %d keys, expected %d", total, m.memos())
	}
}

// memosOf returns the memos of a day, sorted by name. The random ones are like those of many accounts, which compress least.
func (m memory) memosOf(d stored.Day) iter.Seq[stored.Memo] {
	var known []stored.Memo
	for i := range samplesPerDay {
		r := filledRequest(m.sample(d)+i, day)
		known = append(known, stored.Memo{Day: d, Name: stored.KeyName(r.ID), Value: stored.RequestHash(r.ID, r.Fingerprint, r.Owner)})
	}
	slices.SortFunc(known, func(a, b stored.Memo) int { return strings.Compare(a.Name, b.Name) })
	return func(yield func(stored.Memo) bool) {
		model, count := known[0], uint64(m.keysPerDay-samplesPerDay)
		step := math.MaxUint64 / count
		for i := range count {
			// The first byte is the kind of memo. The next ones ascend, so that nothing has to be sorted.
			text := append(make([]byte, 0, 32), model.Name[0])
			text = binary.BigEndian.AppendUint64(text, i*step+rand.N(step))
			both := string(binary.BigEndian.AppendUint64(text, rand.Uint64()))
			memo := stored.Memo{Day: d, Name: both[:len(model.Name)], Value: both[len(both)-len(model.Value):]}
			isLast := i == count-1
			for len(known) > 0 && (isLast || known[0].Name < memo.Name) {
				if !yield(known[0]) {
					return
				}
				known = known[1:]
			}
			if !yield(memo) {
				return
			}
		}
	}
}

// swept describes a table whose records have all expired, so that only their memos remain.
type swept struct {
	name    string
	keys    int
	hasTag  bool
	oncePer onced.Guard
}

func (s swept) String() string {
	return fmt.Sprintf("%s keys %s", report.Number(float64(s.keys)), s.name)
}

func (s swept) cacheBytes() int64 { return history{keys: s.keys}.cacheBytes() }

func (s swept) write(ctx context.Context, w *writer, _ io.Writer) error {
	const accounts = 10_000
	at := sweepStart.Add(-day)
	w.initCluster(at)
	for i := 0; i < s.keys && w.err == nil && ctx.Err() == nil; i++ {
		if i%keysPerWrite == 0 {
			w.commit()
		}
		r := filledRequest(i, day)
		r.Tenant = fmt.Sprint("account-", rand.N(accounts))
		if s.hasTag {
			r.Owner += stored.TagMark + r.Fingerprint[:stored.TagLength]
		}
		if s.oncePer != (onced.Guard{}) {
			r.Subject = &onced.Subject{Labels: map[string]string{s.oncePer.Label: string(r.Key)}, OncePer: s.oncePer}
		}
		w.pair(at.Add(time.Duration(i)*time.Millisecond), 0, r, i)
	}
	for isDue := true; isDue && w.err == nil && ctx.Err() == nil; {
		w.expire(sweepStart.Add(day))
		if w.commit(); w.err == nil {
			_, isDue, w.err = w.table.NextDue()
		}
	}
	return errors.Join(w.err, ctx.Err())
}

// copyAt returns a stopped node with a copy of a filled table, whose clock it advances to the given time.
func (o Options) copyAt(from *node, c content, at time.Time) (*node, error) {
	n, err := o.configureNode(filepath.Base(filepath.Dir(from.Data))+"-copy", c)
	if err != nil {
		return nil, err
	}
	if err := n.remove(); err != nil { // An earlier run can have been killed.
		return nil, err
	}
	if err := n.copyFrom(from, at); err != nil {
		return nil, errors.Join(fmt.Errorf("copying the table: %w", err), n.remove())
	}
	return n, nil
}

func (n *node) copyFrom(from *node, at time.Time) error {
	if err := os.MkdirAll(n.Data, 0o700); err != nil {
		return err
	}
	if err := os.CopyFS(n.Data, os.DirFS(from.Data)); err != nil {
		return err
	}
	dir, err := store.Open(n.Data, store.Options{Fatal: func(error) {}, StallLimit: time.Minute})
	if err != nil {
		return err
	}
	w := &writer{table: dir.Table(), index: dir.Table().Applied()}
	w.apply(at, &command.Command{Kind: &command.Command_Tick{Tick: &command.Tick{}}})
	if w.commit(); w.err == nil {
		_, w.err = dir.CreateCluster(newCluster(n.Node)) // The old cluster's log lacks the tick.
	}
	if err := errors.Join(w.err, dir.Close()); err != nil {
		return err
	}
	return n.dropPageCache() // Otherwise, the kernel would write the copy during the measurement.
}
