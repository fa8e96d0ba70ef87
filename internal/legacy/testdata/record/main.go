// Command record writes level1.zip with the code of the first release. It is part of that release's module:
//
//	mkdir /tmp/first && git archive 1021528 | tar -x -C /tmp/first
//	cp -r internal/legacy/testdata/record /tmp/first
//	go run -C /tmp/first ./record $PWD/internal/legacy/testdata/level1.zip
//
// The archive has the data directories of one cluster, as a crash could leave them. The log has random commands. Its
// entries up to 600 have term 2, and those up to 1,200 term 3.
//
//	n1        wal:  has applied the whole log, of which it once had to cut the end
//	n2        bolt: has the whole log after its snapshot, but has applied only 300 entries
//	n3        wal:  led term 2, and has 30 entries that were never committed
//	received  wal:  n3 at another time; it has received a snapshot at entry 700 and has not restored it
//	backup    of n1
//	steps     a digest of the table after each entry, one on each line
package main

import (
	"archive/zip"
	"bytes"
	"fmt"
	"hash/crc32"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"onced"
	"onced/fsm"
	"onced/fsm/command"
	"onced/store"
)

const (
	clusterID = "00112233445566778899aabbccddeeff"
	minute    = 60_000
)

var (
	random  = rand.New(rand.NewPCG(1, 2))
	now     = int64(1_796_083_200_000) // 2026-12-01
	members raft.Configuration
)

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](v T, err error) T { check(err); return v }

func pick[T any](choices ...T) T { return choices[random.IntN(len(choices))] }

func keyID(n int) onced.ID {
	return onced.ID{Tenant: fmt.Sprint("t", n%2), Scope: "POST /pay", Key: onced.Key(fmt.Sprint("k", n))}
}

const keys, owners = 24, 3

// digest must match the function of that name in the tests of package legacy.
func digest(v fsm.View) string {
	var b bytes.Buffer
	fmt.Fprintln(&b, v.Meta().Clock, v.Meta().LastToken, v.Meta().ClusterID, must(v.Counts("t0")), must(v.Counts("t1")))
	for n := range keys {
		if r := must(v.Row(keyID(n))); r != nil {
			fmt.Fprintln(&b, n, r.Phase, r.Fingerprint, r.Attempt, r.Token, r.Owner, r.Retry, r.Lease, r.Retention, r.Tombstone,
				r.CreatedAt, r.LeaseUntil, r.GaveUp, r.CompletedAt, string(r.Checkpoint), string(r.Response))
		}
		for o := range owners {
			fmt.Fprintln(&b, must(v.Cancelled(keyID(n), fmt.Sprint("o", o))))
		}
	}
	return fmt.Sprintf("%08x", crc32.ChecksumIEEE(b.Bytes()))
}

func randomCommand(v fsm.View) *command.Command {
	key := keyID(random.IntN(keys))
	id := &command.ID{Tenant: key.Tenant, Scope: key.Scope, Key: []byte(key.Key)}
	owner, token := fmt.Sprint("o", random.IntN(owners)), uint64(1)
	if row := must(v.Row(key)); row != nil && random.IntN(8) > 0 {
		token = row.Token
	}
	response := pick(nil, &command.Response{Status: 200, BodyOmitted: true, Reference: "file:1"}, &command.Response{
		Status: 201, Headers: []*command.Header{{Name: []byte("Link"), Value: []byte("</a>")}},
		Body: bytes.Repeat([]byte{0, 255}, pick(0, 1, 9, 9, 20_000)),
	})
	c := &command.Command{NotAfterMs: pick[int64](0, 0, 0, 0, 0, 0, now, now, now, now-1)}
	switch random.IntN(16) {
	case 0, 1, 2:
		c.Kind = &command.Command_Complete{Complete: &command.Complete{Id: id, Token: token, Response: pick(nil, response), RetentionMs: pick[int64](0, 5*minute)}}
	case 3:
		c.Kind = &command.Command_Release{Release: &command.Release{Id: id, Token: token, RememberMs: fsm.CancelMemoryMs}}
	case 4:
		c.Kind = &command.Command_Cancel{Cancel: &command.Cancel{Id: id, Owner: owner, RememberMs: fsm.CancelMemoryMs}}
	case 5, 6:
		c.Kind = &command.Command_Renew{Renew: &command.Renew{Id: id, Token: token, LeaseMs: pick[int64](0, 9*minute), Checkpoint: []byte(`{"step":2}`), SetCheckpoint: pick(true, false)}}
	case 7:
		c.Kind = &command.Command_Resolve{Resolve: &command.Resolve{Id: id, SawToken: token, Response: response, Force: pick(true, false)}}
	case 8:
		c.Kind = &command.Command_Forget{Forget: &command.Forget{Id: id, SawToken: token, Force: pick(true, false)}}
	default:
		c.Kind = &command.Command_Reserve{Reserve: &command.Reserve{
			Id: id, Fingerprint: []byte(pick("a", "a", "a", "b")), Owner: owner, LeaseMs: pick[int64](minute, 20*minute),
			RetentionMs: pick[int64](10*minute, 90*minute), TombstoneMs: pick[int64](0, 30*minute), Retry: pick(true, false),
			Takeover: pick(0, 0, 0, token), MaxKeys: pick[int64](0, 0, 7),
		}}
	}
	return c
}

func entry(index, term uint64, commands ...*command.Command) *raft.Log {
	data := must(proto.Marshal(&command.Entry{Version: fsm.Version, StampMs: now, Commands: commands}))
	return &raft.Log{Index: index, Term: term, Type: raft.LogCommand, Data: data}
}

func nextEntry(table *store.Table, index, term uint64) *raft.Log {
	tx := table.Begin()
	defer tx.Close()
	now += random.Int64N(2 * minute)
	switch {
	case index == 1:
		return &raft.Log{Index: 1, Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(members)}
	case index == 601:
		return &raft.Log{Index: index, Term: term, Type: raft.LogNoop}
	case index == 2:
		return entry(index, term, &command.Command{Kind: &command.Command_Found{Found: &command.Found{ClusterId: clusterID, FirstToken: 1000}}})
	case index%100 == 50:
		return entry(index, term, &command.Command{Kind: &command.Command_Mark{Mark: &command.Mark{}}})
	case index%100 == 55:
		return entry(index, term, &command.Command{Kind: &command.Command_Verdict{Verdict: &command.Verdict{MarkIndex: tx.Meta().MarkIndex, History: tx.Meta().MarkHistory}}})
	case index%17 == 0:
		return entry(index, term, &command.Command{Kind: &command.Command_Expire{Expire: &command.Expire{Limit: pick[uint32](3, 100)}}})
	}
	return entry(index, term, randomCommand(tx), randomCommand(tx), randomCommand(tx))
}

func apply(d *store.Dir, log ...*raft.Log) {
	for _, l := range log {
		tx := d.Table().Begin()
		if l.Type == raft.LogCommand {
			must(fsm.Apply(tx, l.Index, must(fsm.DecodeEntry(l.Data))))
		}
		check(tx.Commit(l.Index, l.Term))
	}
}

func open(path, node string, kind store.LogKind, term uint64) *store.Dir {
	smallSegments := func() (free, total uint64) { return 1 << 30, 1 << 30 }
	d := must(store.Open(path, store.Options{Fatal: check, Log: kind, Usage: smallSegments}))
	check(d.SetIdentity(store.Identity{ClusterID: clusterID, NodeID: node, Phase: store.PhaseMember}))
	check(d.Stable().SetUint64([]byte("CurrentTerm"), term))
	check(d.Stable().SetUint64([]byte("LastVoteTerm"), term))
	check(d.Stable().Set([]byte("LastVoteCand"), []byte(node+".test:8481")))
	return d
}

func appendLog(d *store.Dir, log []*raft.Log) {
	for len(log) > 0 {
		n := min(len(log), 7)
		check(d.Logs().StoreLogs(log[:n]))
		log = log[n:]
	}
}

func snapshot(d *store.Dir) {
	sink := must(d.Snapshots().Create(1, d.Table().Applied(), d.Table().AppliedTerm(), members, 1, nil))
	check(d.Table().Snapshot().Persist(sink))
}

func main() {
	root := must(os.MkdirTemp("", "record"))
	defer os.RemoveAll(root)
	for _, name := range []string{"n1", "n2", "n3"} {
		members.Servers = append(members.Servers, raft.Server{ID: raft.ServerID(name), Address: raft.ServerAddress(name + ".test:8481")})
	}

	n1 := open(filepath.Join(root, "n1"), "n1", store.LogWAL, 3)
	var log, uncommitted []*raft.Log
	var steps bytes.Buffer
	for index := uint64(1); index <= 1200; index++ {
		for i := index; index == 601 && i <= 630; i++ {
			uncommitted = append(uncommitted, entry(i, 2, &command.Command{Kind: &command.Command_Reserve{Reserve: &command.Reserve{
				Id: &command.ID{Tenant: "t0", Key: fmt.Append(nil, "uncommitted", i)}, Owner: "o0", LeaseMs: minute, RetentionMs: minute,
			}}}))
		}
		log = append(log, nextEntry(n1.Table(), index, 2+index/601))
		apply(n1, log[index-1])
		tx := n1.Table().Begin()
		fmt.Fprintln(&steps, digest(tx))
		check(tx.Close())
	}
	appendLog(n1, log[:600])
	appendLog(n1, uncommitted)
	check(n1.Logs().DeleteRange(601, 630))
	appendLog(n1, log[600:])
	var backup bytes.Buffer
	check(n1.Table().Backup(&backup))

	n2 := open(filepath.Join(root, "n2"), "n2", store.LogBolt, 3)
	appendLog(n2, log)
	apply(n2, log[:100]...)
	snapshot(n2)
	apply(n2, log[100:200]...)
	snapshot(n2)
	apply(n2, log[200:300]...)
	check(n2.Logs().DeleteRange(1, 150))

	n3 := open(filepath.Join(root, "n3"), "n3", store.LogWAL, 2)
	appendLog(n3, log[:600])
	appendLog(n3, uncommitted)
	apply(n3, log[:400]...)
	snapshot(n3)
	apply(n3, log[400:500]...)
	check(n3.Logs().DeleteRange(1, 350))
	stream := must(n3.Table().OpenBackup())
	check(n3.Restore(stream)) // so that its table is not the first one
	check(stream.Close())

	sender := open(filepath.Join(root, "sender"), "n1", store.LogWAL, 3)
	apply(sender, log[:700]...)
	snapshot(sender)
	_, sent, err := sender.Snapshots().Open(must(sender.Snapshots().List())[0].ID)
	check(err)
	received := open(filepath.Join(root, "received"), "n3", store.LogWAL, 3)
	appendLog(received, log[:100])
	apply(received, log[:100]...)
	sink := must(received.Snapshots().Create(1, 700, 3, members, 1, nil))
	must(io.Copy(sink, sent))
	check(sink.Close())
	check(sent.Close())

	for _, d := range []*store.Dir{n1, n2, n3, sender, received} {
		check(d.Close())
	}
	check(os.RemoveAll(filepath.Join(root, "sender")))
	check(os.WriteFile(filepath.Join(root, "steps"), steps.Bytes(), 0o600))
	check(os.WriteFile(filepath.Join(root, "backup"), backup.Bytes(), 0o600))
	out := must(os.Create(os.Args[1]))
	archive := zip.NewWriter(out)
	check(archive.AddFS(os.DirFS(root)))
	check(archive.Close())
	check(out.Close())
}
