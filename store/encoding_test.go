package store

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/stored"
)

func TestFeatureLevelOfTable(t *testing.T) {
	// Older releases read a table only if its first byte is 1.
	for level, first := range map[uint32]byte{0: 1, fsm.Version: fsm.Version} {
		want := tableState{applied: 7, meta: fsm.Meta{ClusterID: "c", RaisedLevel: level}}
		encoded := want.append(nil)
		if got, err := decodeState(encoded); err != nil || got != want || encoded[0] != first {
			t.Errorf("level %d: got %+v, %v from %x", level, got, err, encoded)
		}
	}
	if _, err := decodeState([]byte{fsm.Version + 1}); !errors.Is(err, fsm.LevelError(fsm.Version+1)) {
		t.Errorf("the table of a newer release: got the error %v, want a refusal of the downgrade", err)
	}
}

var recordEncodings = flag.Bool("record-encodings", false, "record the encodings of a new feature level or format version")

// TestEncodingsHaveNumbers fails if stored bytes change while their number stays the same. The feature level numbers what
// nodes send to each other, and the format version what only one node reads.
func TestEncodingsHaveNumbers(t *testing.T) {
	t.Parallel()
	for _, e := range []struct{ file, number, got string }{
		{fmt.Sprintf("testdata/level-%d.txt", fsm.Version), "fsm.Version", sharedEncodings(t)},
		{fmt.Sprintf("testdata/format-%d.txt", FormatVersion), "FormatVersion", localEncodings(t)},
	} {
		want, err := os.ReadFile(e.file)
		if errors.Is(err, os.ErrNotExist) && *recordEncodings { // An existing file never changes.
			want, err = []byte(e.got), os.WriteFile(e.file, []byte(e.got), 0o644)
		}
		if err != nil {
			t.Fatalf("%v; for a new number, run this test with -record-encodings", err)
		}
		if diff := cmp.Diff(string(want), e.got); diff != "" {
			t.Errorf("an encoding differs from %s; raise %s, and keep reading the old one (-want +got):\n%s", e.file, e.number, diff)
		}
	}
}

// filled returns a value in which every field is set, so that a new field changes its encoding.
func filled[T any]() *T {
	var set func(v reflect.Value, n int)
	set = func(v reflect.Value, n int) {
		switch {
		case v.Kind() == reflect.Struct:
			for i := range v.NumField() {
				set(v.Field(i), n+i)
			}
		case v.Kind() == reflect.Pointer:
			v.Set(reflect.New(v.Type().Elem()))
			set(v.Elem(), n)
		case v.Kind() == reflect.Slice:
			v.Set(reflect.MakeSlice(v.Type(), 1, 1))
			set(v.Index(0), n)
		case v.Kind() == reflect.Array:
			set(v.Index(0), n)
		case v.Kind() == reflect.Map:
			v.Set(reflect.ValueOf(map[string]string{"f": fmt.Sprint("f", n)}))
		case v.Kind() == reflect.Bool:
			v.SetBool(true)
		case v.CanInt():
			v.SetInt(int64(n))
		case v.CanUint():
			v.SetUint(uint64(n))
		default:
			v.SetString(fmt.Sprint("f", n))
		}
	}
	value := new(T)
	set(reflect.ValueOf(value).Elem(), 1)
	return value
}

// sharedEncodings describes a table with a key of each kind, the header of a backup, and the fields of log entries.
func sharedEncodings(t *testing.T) string {
	table, key := mustOpen(t, t.TempDir()).Table(), id("t", "s", "k")
	response := &command.Response{Status: 201, Headers: []*command.Header{{Name: []byte("A"), Value: []byte("b")}}, Body: []byte("c"), Reference: "d"}
	commit(t, table, 1, func(tx *Tx) {
		plain := &command.ID{Tenant: "u", Key: []byte("plain")}
		_, err := fsm.Apply(tx, 1, &command.Entry{Version: fsm.Version, StampMs: 1000, LagMs: 2, Commands: []*command.Command{
			{Kind: &command.Command_InitCluster{InitCluster: &command.InitCluster{ClusterId: "c"}}},
			{Kind: &command.Command_Reserve{Reserve: &command.Reserve{Id: plain, Owner: "o", LeaseMs: 3, RetentionMs: 4}}},
			{Kind: &command.Command_Complete{Complete: &command.Complete{Id: plain, Token: 1, Response: response}}},
		}})
		_, errSession := tx.Session("n")
		if err := errors.Join(err, errSession); err != nil {
			t.Fatal(err)
		}
		row := filled[fsm.Row]()
		row.Detached = false // Only the table detaches rows.
		tx.PutRow(key, nil, row)
		tx.PutRow(fsm.GuardID("t", row.Extra.Subject, onced.Guard{Label: "f", Name: "g"}), nil, &fsm.Row{Phase: fsm.PhaseFree, Extra: row.Extra})
		tx.PutRow(id("t", "s", "large"), nil, completed(2, 3, strings.Repeat("r", maxInlineResponse+1)))
		tx.PutValue(id("t", "s", "large"), nil, &fsm.Value{Data: []byte(strings.Repeat("v", maxCachedValue+1)), DueAt: 8})
		meta := tx.Meta()
		meta.Routes = filled[fsm.Routes]()
		meta.AtRest = *filled[fsm.AtRest]()
		meta.APITokens = filled[fsm.APITokens]()
		meta.Memory = filled[fsm.Memory]()
		tx.PutMeta(meta)
		memo := stored.Memo{Day: meta.Memory.First, Name: stored.KeyName(key), Value: stored.RequestHash(key, "f", "o~"+strings.Repeat("t", stored.TagLength))}
		tx.PutMemo(memo, true)
		tx.PutMemo(memo.GuardMemo(stored.GuardPrefix("l", "t")+stored.GuardSuffix("g"), "order"), true)
		tx.PutCancel(key, "o", 0, 5)
		tx.PutValue(key, nil, filled[fsm.Value]())
		tx.PutSession("n", filled[fsm.Session](), 0)
		tx.PutDecision(fsm.DueItem{At: 6, Decision: 7, ID: key}, filled[admin.Decision]())
	})
	var b strings.Builder
	if err := each(table.db, nil, func(key, value []byte) error {
		_, err := fmt.Fprintf(&b, "key %+q = %.400x.\n", key, value)
		return err
	}); err != nil {
		t.Fatal(err)
	}
	fmt.Fprintf(&b, "state %x\npebble %d\nlabel %x\n", tableState{1, 2, *filled[fsm.Meta]()}.append(nil), pebbleFormat, label{labelBackup, 1, 2}.encode())
	var fields []string
	var describe func(protoreflect.MessageDescriptor)
	describe = func(m protoreflect.MessageDescriptor) {
		for i := range m.Fields().Len() {
			f := m.Fields().Get(i)
			fields = append(fields, fmt.Sprintf("field %s %02d %s %s\n", m.Name(), f.Number(), f.Cardinality(), f.Kind()))
			if f.Message() != nil {
				describe(f.Message())
			}
		}
	}
	describe(new(command.Entry).ProtoReflect().Descriptor())
	slices.Sort(fields)
	return b.String() + strings.Join(slices.Compact(fields), "")
}

// localEncodings describes Raft's log, its term, a snapshot, and the identity.
func localEncodings(t *testing.T) string {
	d := mustOpen(t, t.TempDir())
	fill(t, d.Table(), 1, 1)
	if _, err := d.CreateCluster(newCluster); err != nil {
		t.Fatal(err)
	}
	entry := appendEntry(nil, &raft.Log{Index: 1, Term: 2, Type: raft.LogNoop, Data: []byte("d"), Extensions: []byte("e"), AppendedAt: time.Unix(3, 0)})
	identity, err1 := d.files.read(d.files.path(identityFile))
	snapshot, err2 := d.files.read(d.files.path(snapshotsDir, "1-1-1", metaFile))
	stable, err3 := d.stable.bolt.Get(stableKey)
	segment, err4 := d.files.read(d.files.path(logDir, segmentName(1)))
	if err := errors.Join(err1, err2, err3, err4); err != nil {
		t.Fatal(err)
	}
	const random = 16 // the checksum and the salt
	return fmt.Sprintf("identity %ssnapshot %sstable %ssegment %x\nframe %x\n", identity, snapshot, stable, segment[random:segmentHeader],
		frame{sequence: 4, first: 5, next: 6, count: 1, entries: entry}.encode(nil, []byte("saltsalt")))
}
