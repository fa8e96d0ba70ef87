package store

import (
	"cmp"
	"encoding/base64"
	"fmt"
	"math/rand/v2"
	"os"
	"runtime"
	"strconv"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/redistable"
)

// applied applies log entries to a table in the same way as a node.
type applied struct {
	b         *testing.B
	table     *Table
	random    *rand.ChaCha8
	index     uint64
	token     uint64
	keys      int64 // that arrive within one retention
	retention int64 // in milliseconds
	body      int   // the size of a response
	guarded   bool  // give each key a label and once_per
	values    bool  // use the commands of Redis clients instead of reserves and completes
}

// newApplied returns an applied with an empty table, which is closed at the end of the benchmark.
func newApplied(b *testing.B) *applied {
	d, err := Open(b.TempDir(), Options{Fatal: noFatal(b)})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { mustClose(b, d) })
	return &applied{b: b, table: d.Table(), random: rand.NewChaCha8([32]byte{1}), keys: 1e9, retention: 86_400_000, body: 300}
}

// entry encodes commands as a log entry.
func (a *applied) entry(commands []*command.Command) []byte {
	a.index++
	data, err := proto.Marshal(&command.Entry{Version: fsm.Version, StampMs: int64(a.token) * a.retention / a.keys, Commands: commands})
	if err != nil {
		a.b.Fatal(err)
	}
	return data
}

func (a *applied) apply(index uint64, data []byte) {
	entry, err := fsm.DecodeEntry(data)
	if err != nil {
		a.b.Fatal(err)
	}
	tx := a.table.Begin()
	results, err := fsm.Apply(tx, index, entry)
	if err != nil {
		a.b.Fatal(err)
	}
	if err := tx.Commit(index, 1); err != nil {
		a.b.Fatal(err)
	}
	for i, r := range results {
		if r.Outcome != fsm.OutcomeReserved && r.Outcome != fsm.OutcomeDone {
			a.b.Fatalf("command %d of entry %d: %v", i, index, r.Outcome)
		}
	}
}

// pairs returns entries with n reserves and their completes, each of which follows two entries later. batch is the
// number of commands per entry.
func (a *applied) pairs(n, batch int) [][]byte {
	var reserves, completes []*command.Command
	first := a.token
	raw, nonce := make([]byte, a.body*3/4), make([]byte, 16)
	for range n {
		a.random.Read(raw)
		a.random.Read(nonce)
		a.token++
		key := &command.ID{Tenant: "tenant", Key: fmt.Appendf(nil, "%x-%x-%x-%x-%x", nonce[:4], nonce[4:6], nonce[6:8], nonce[8:10], nonce[10:])}
		reserves = append(reserves, &command.Command{NotAfterMs: 1 << 60, Kind: &command.Command_Reserve{Reserve: &command.Reserve{
			Id: key, Fingerprint: fmt.Appendf(nil, "%x", raw[:32]), Owner: base64.RawURLEncoding.EncodeToString(raw[32:50]), LeaseMs: 30_000, RetentionMs: a.retention,
		}}})
		completes = append(completes, &command.Command{Kind: &command.Command_Complete{Complete: &command.Complete{
			Id: key, Token: a.token, Response: &command.Response{Status: 201, Body: base64.StdEncoding.AppendEncode(nil, raw),
				Headers: []*command.Header{{Name: []byte("Content-Type"), Value: []byte("application/json")}}},
		}}})
		if a.guarded {
			reserves[len(reserves)-1].GetReserve().Subject = &command.Subject{
				Labels:  []*command.Setting{{Name: "order", Value: fmt.Sprintf("ord_%x", raw[50:62])}},
				OncePer: &command.Guard{Label: "order", Name: "POST /orders/{}/pay"},
			}
		}
		if a.values {
			a.replaceByValues(key, reserves, completes)
		}
	}
	// Half of the commands in an entry are reserves, and half are completes.
	var entries [][]byte
	half := max(batch/2, 1)
	for at := 0; at < n+2*half; at += half {
		var commands []*command.Command
		a.token = first + uint64(min(at, n))
		if at%500 < half { // as a leader does every 50 ms
			entries = append(entries, a.entry([]*command.Command{{Kind: &command.Command_Expire{Expire: &command.Expire{Limit: 1000}}}}))
		}
		if at < n {
			commands = append(commands, reserves[at:min(at+half, n)]...)
		}
		if batch == 1 && at < n { // entries of a single caller
			entries, commands = append(entries, a.entry(commands)), nil
		}
		if from := at - 2*half; from >= 0 {
			commands = append(commands, completes[from:min(from+half, n)]...)
		}
		if len(commands) > 0 {
			entries = append(entries, a.entry(commands))
		}
	}
	return entries
}

// replaceByValues replaces the last reserve and complete by SET NX and SET.
func (a *applied) replaceByValues(id *command.ID, reserves, completes []*command.Command) {
	last := len(reserves) - 1
	set := func(session string, w redistable.ValueWrite) *command.Command {
		w.Key, w.Action, w.Expiry.AfterMs = string(id.Key), redistable.SetValue, 86_400_000
		r := redistable.WriteValuesRequest{Tenant: id.Tenant, Scope: "0", Writes: []redistable.ValueWrite{w}}
		return fsm.WriteValuesCommand(r, session+"-of-a-node", uint32(last%fsm.Lanes), a.token)
	}
	body := completes[last].GetComplete().Response.Body
	reserves[last] = set("reserves", redistable.ValueWrite{Data: []byte("__in_flight__"), If: redistable.IfAbsent})
	completes[last] = set("completes", redistable.ValueWrite{Data: body})
}

func processorTime() time.Duration {
	var r syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &r); err != nil {
		return 0
	}
	return time.Duration(r.Utime.Nano() + r.Stime.Nano())
}

// BenchmarkApply measures what a node does for a pair of reserve and complete once both are in the log. The table
// already has ONCED_KEYS (20,000) completed keys. cpu-µs is the processor time of all goroutines for a pair, and
// written-B is what flushes and compactions write for it.
func BenchmarkApply(b *testing.B) {
	keys, _ := strconv.Atoi(cmp.Or(os.Getenv("ONCED_KEYS"), "20000"))
	for _, values := range []bool{false, true} {
		a := newApplied(b)
		a.values = values
		a.run(keys, 256)
		for _, batch := range []int{1, 16, 128} {
			b.Run(fmt.Sprintf("values=%v/commands=%d", values, batch), func(b *testing.B) {
				a.b = b
				before := a.written()
				b.ReportMetric(float64(a.run(b.N, batch).Nanoseconds())/1e3/float64(b.N), "cpu-µs/pair")
				b.ReportMetric(float64(a.written()-before)/float64(b.N), "written-B/pair")
			})
		}
	}
}

// BenchmarkSteady is like BenchmarkApply, with keys that expire as fast as they arrive. The table has ONCED_KEYS
// (300,000) keys. Run it for at least twice as many pairs.
func BenchmarkSteady(b *testing.B) {
	keys, _ := strconv.Atoi(cmp.Or(os.Getenv("ONCED_KEYS"), "300000"))
	for _, c := range []struct {
		body      int
		retention time.Duration // below an hour, each key leaves a canceled owner
		guarded   bool
	}{{300, 24 * time.Hour, false}, {3000, 24 * time.Hour, false}, {300, 30 * time.Second, false}, {300, 24 * time.Hour, true}} {
		var a *applied
		outer := b
		b.Run(fmt.Sprintf("body=%d,retention=%s,guarded=%t", c.body, c.retention, c.guarded), func(b *testing.B) {
			if a == nil {
				a = newApplied(outer)
				a.b, a.body, a.retention, a.keys = b, c.body, c.retention.Milliseconds(), int64(keys)
				a.guarded = c.guarded
				a.run(keys, 100)
			}
			a.b = b
			before := a.written()
			b.ReportMetric(float64(a.run(b.N, 100).Nanoseconds())/1e3/float64(b.N), "cpu-µs/pair")
			b.ReportMetric(float64(a.written()-before)/float64(b.N), "written-B/pair")
			b.ReportMetric(float64(a.table.Metrics().DiskBytes)/float64(keys), "disk-B/key")
			if testing.Verbose() && b.N > 1 {
				fmt.Println(a.table.db.Metrics())
			}
		})
	}
}

// BenchmarkMemory measures how much the memory in use grows for each key, between 1 and 5 million keys. If cgo is
// enabled, the result does not include the block cache and the memtables, whose size is limited. The benchmark takes
// three minutes.
func BenchmarkMemory(b *testing.B) {
	a := newApplied(b)
	inUse := func(keys int) float64 {
		a.run(keys, 256)
		runtime.GC()
		runtime.GC() // the first one keeps pooled objects
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return float64(m.HeapAlloc)
	}
	const first, added = 1_000_000, 4_000_000
	before := inUse(first)
	b.ReportMetric((inUse(added)-before)/added, "B/key")
}

// run applies n pairs and flushes the table. It returns the CPU time, without that for creating the entries.
func (a *applied) run(n, batch int) (used time.Duration) {
	const portion = 5_000 // limits the entries in memory
	a.b.StopTimer()
	for ; n > 0; n -= portion {
		first := a.index + 1
		entries := a.pairs(min(portion, n), batch)
		before := processorTime()
		a.b.StartTimer()
		for i, data := range entries {
			a.apply(first+uint64(i), data)
		}
		if n <= portion {
			if err := a.table.Flush(); err != nil {
				a.b.Fatal(err)
			}
		}
		a.b.StopTimer()
		used += processorTime() - before
	}
	return used
}

// written returns the number of bytes that flushes and compactions have written.
func (a *applied) written() uint64 {
	var bytes uint64
	for _, l := range a.table.db.Metrics().Levels {
		bytes += l.TableBytesFlushed + l.TableBytesCompacted + l.BlobBytesFlushed + l.BlobBytesCompacted
	}
	return bytes
}
