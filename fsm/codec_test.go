package fsm_test

import (
	"encoding/hex"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/admin"
)

var fullRow = fsm.Row{
	Phase: fsm.PhaseCompleted, Fingerprint: "f1:abc", Attempt: 2, Token: 1 << 50, Owner: "owner-1", Route: "POST /{id}", Request: "POST /7", Service: "s1", UnknownReason: "timeout", Timeout: 7, ProbeAfter: 8,
	Retry: true, Lease: 30_000, Retention: 86_400_000, Tombstone: 5, CreatedAt: 1_800_000_000_000,
	LeaseUntil: 1_800_000_030_000, ReportedUnknownAt: 1_800_000_000_030, EarlierMayHaveRun: true, CompletedAt: 1_800_000_000_031,
	Checkpoint: []byte(`{"a":1}`), Response: []byte("response"), Imported: true, AnyFingerprint: true,
}

// routedRow also has the fields of feature level 4.
var routedRow = func() fsm.Row {
	row := fullRow
	row.Digest, row.GapQuietAt = "digest", 1_800_000_060_000
	return row
}()

// extraRow also has the fields of feature level 6.
var extraRow = func() fsm.Row {
	row := routedRow
	row.Extra = &fsm.Extra{
		Attempts:     []onced.Attempt{{Number: 1, OperationAttempt: 2, StartedAt: 3, UnknownAt: 4, UnknownReason: "u", Outcome: "o", SettledBy: "b", SettledAt: 5}},
		NumberOffset: 6, StartedAt: 7, ClearedAt: 8, Lookup: &onced.Lookup{Name: "n", Account: "a", ByAccount: true, Caller: "c"},
		Asked:     fsm.Asked{Count: 9, FirstAt: 10, At: 11, Until: 12, Token: 1 << 52, Owner: "w", ByAccount: true, Failed: true},
		Resumable: true, Worked: true, Steps: []fsm.StepName{{Name: "x", Done: true}, {Name: "y", ReleasedIn: 14, Skipped: true}},
		Step: &onced.Step{Name: "z", Key: "k", Scope: "s"}, OperationAttempt: 13, EndsAt: 1_900_000_000_000,
	}
	return row
}()

// guardedRow also has the fields of feature level 7.
var guardedRow = func() fsm.Row {
	row, e := extraRow, *extraRow.Extra
	e.Subject = &onced.Subject{
		Labels:  map[string]string{"b": "1", "a": "2"},
		OncePer: onced.Guard{Label: "a", Name: "n", AcrossAccounts: true}, OneAtATime: onced.Guard{Label: "b", Name: "m"},
	}
	e.Standing = fsm.Standing{Declined: true, Allowed: true, RanOutsideSteps: true, LateResponse: true, Shared: true, Overrode: fsm.OutcomeGuardDone}
	e.Members, e.Asked.Wanted = []onced.ID{testID("k"), fsm.GuardID("t", e.Subject, e.Subject.OncePer)}, true
	row.Extra = &e
	return row
}()

// erasedRow also has the fields of feature level 8.
var erasedRow = func() fsm.Row {
	row, e := guardedRow, *guardedRow.Extra
	e.ErasedAt, e.StepSeed = 1_800_000_070_000, "seed"
	row.Extra = &e
	return row
}()

// orderRow also has the fields of feature level 9.
var orderRow = func() fsm.Row {
	row, e, s := erasedRow, *erasedRow.Extra, *erasedRow.Extra.Subject
	s.Pays = onced.OrderGuard{Label: "a", Name: "p", Proof: true}
	e.Subject, e.Standing.OrderPaid, e.Standing.OrderFailed = &s, true, true
	row.Extra = &e
	return row
}()

// namedRow also has the fields of feature levels 10 to 14.
var namedRow = func() fsm.Row {
	row, e := orderRow, *orderRow.Extra
	e.Named = &fsm.Named{
		Name: "n", Account: "a", Caller: "c", Input: "[]", Since: 1, DueAt: 2, Errors: 3, Crashes: 4, Resumed: true, Offered: true, Wanted: true,
		Stopped: onced.StoppedByCode, Payment: "p", Replaced: true, Canceled: fsm.OutcomeCanceledByAge, PassedAt: 5,
	}
	e.Standing.Kept, e.Standing.Checked = true, true
	row.Extra = &e
	return row
}()

// payingRow has the field of feature level 14 that excludes Named.
var payingRow = func() fsm.Row {
	row, e := orderRow, *orderRow.Extra
	e.OrderLookup = &fsm.OrderLookup{OrderLookup: onced.OrderLookup{Name: "n", Input: "7", Caller: "c"}, Count: 1, AskedAt: 2}
	row.Extra = &e
	return row
}()

func TestRowCodec(t *testing.T) {
	e := namedRow.Extra
	for _, part := range []any{namedRow, *e, *e.Named, e.Attempts[0], *e.Lookup, e.Asked, *e.Subject, e.Subject.OncePer, e.Subject.Pays, e.Standing,
		*payingRow.Extra.OrderLookup, payingRow.Extra.OrderLookup.OrderLookup} {
		for field, value := range reflect.ValueOf(part).Fields() {
			if value.IsZero() && field.Name != "Detached" && field.Name != "OrderLookup" {
				t.Errorf("set %s in namedRow, so that this test verifies its encoding", field.Name)
			}
		}
	}
	for name, row := range map[string]fsm.Row{"full": fullRow, "routed": routedRow, "extra": extraRow, "guarded": guardedRow, "erased": erasedRow, "order": orderRow, "named": namedRow, "paying": payingRow, "free": {Phase: fsm.PhaseFree, Extra: &fsm.Extra{}}, "detached": *(&fsm.Row{Phase: fsm.PhaseCompleted}).Detach(), "small": {Phase: fsm.PhaseRunning, Token: 1}} {
		got, err := fsm.DecodeRow(row.Append(nil))
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if diff := cmp.Diff(&row, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}

// TestRowEncoding fails if the encoding changes. Existing data directories contain the old encoding, so
// DecodeRow must continue to read it. The package comment explains how to add a field.
func TestRowEncoding(t *testing.T) {
	row := fullRow
	row.Imported, row.AnyFingerprint = false, false
	compareGolden(t, "row.golden", row.Append(nil))
	compareGolden(t, "imported_row.golden", fullRow.Append(nil))
	compareGolden(t, "extra_row.golden", extraRow.Append(nil))
	compareGolden(t, "guarded_row.golden", guardedRow.Append(nil))
	compareGolden(t, "erased_row.golden", erasedRow.Append(nil))
}

func TestDecisionCodec(t *testing.T) {
	want := admin.Decision{ID: onced.ID{Tenant: "t", Scope: "s", Key: "k"}, At: 1, Who: "w", Action: "a", Reason: "r", Route: "o", Request: "q", Attempt: 2}
	for field, value := range reflect.ValueOf(want).Fields() {
		if value.IsZero() {
			t.Errorf("set %s, so that this test verifies its encoding", field.Name)
		}
	}
	got, err := fsm.DecodeDecision(fsm.AppendDecision(nil, &want))
	if diff := cmp.Diff(&want, got); err != nil || diff != "" {
		t.Errorf("%v (-want +got):\n%s", err, diff)
	}
}

func compareGolden(t *testing.T, name string, got []byte) {
	t.Helper()
	file := filepath.Join("testdata", name)
	if *update {
		if err := os.WriteFile(file, []byte(hex.EncodeToString(got)+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if hex.EncodeToString(got) != strings.TrimSpace(string(want)) {
		t.Errorf("the encoding differs from %s:\nwant %sgot  %x", file, want, got)
	}
}

// allCommands returns a command of each kind, with all fields set.
func allCommands() []*command.Command {
	id := &command.ID{Tenant: "t", Scope: "s", Key: []byte("k")}
	response := &command.Response{Status: 201, Headers: []*command.Header{{Name: []byte("A"), Value: []byte("b")}},
		Body: []byte("c"), BodyOmitted: true, Reference: "d"}
	decision := &command.Decision{Id: id, Action: admin.DecisionReleased, Who: "w", Reason: "r"}
	return []*command.Command{
		{NotAfterMs: 9, Kind: &command.Command_Reserve{Reserve: &command.Reserve{Id: id, Fingerprint: []byte("f"), Owner: "o",
			LeaseMs: 1, RetentionMs: 2, TombstoneMs: 3, Retry: true, Takeover: 4, MaxKeys: 5, Route: "r", Request: "q", Service: "s", TimeoutMs: 6, ProbeAfterMs: 7}}},
		{Kind: &command.Command_Complete{Complete: &command.Complete{Id: id, Token: 1, Response: response, RetentionMs: 2, Reason: "r"}}},
		{Kind: &command.Command_Release{Release: &command.Release{Id: id, Token: 1}}},
		{Kind: &command.Command_Cancel{Cancel: &command.Cancel{Id: id, Owner: "o", RememberMs: 2}}},
		{Kind: &command.Command_Renew{Renew: &command.Renew{Id: id, Token: 1, LeaseMs: 2, Checkpoint: []byte("3"), SetCheckpoint: true}}},
		{Decision: decision, Kind: &command.Command_Resolve{Resolve: &command.Resolve{Id: id, ExpectedToken: 1, Response: response, Force: true}}},
		{Kind: &command.Command_Forget{Forget: &command.Forget{Id: id, ExpectedToken: 1, Force: true}}},
		{Kind: &command.Command_Expire{Expire: &command.Expire{Limit: 1}}},
		{Kind: &command.Command_ChecksumMark{ChecksumMark: &command.ChecksumMark{}}},
		{Kind: &command.Command_ChecksumVerdict{ChecksumVerdict: &command.ChecksumVerdict{MarkIndex: 1, History: 2}}},
		{Kind: &command.Command_InitCluster{InitCluster: &command.InitCluster{ClusterId: "c", FirstToken: 1}}},
		{Kind: &command.Command_Tick{Tick: &command.Tick{}}},
		{Kind: &command.Command_WriteValues{WriteValues: &command.WriteValues{Session: "s", Lane: 3, Sequence: 1, Tenant: "t", Scope: "0", MaxKeys: 2,
			Writes: []*command.ValueWrite{{Key: []byte("k"), Action: 1, Data: []byte("d"), Conditions: 2, EqualKey: []byte("e"), EqualData: []byte("f"),
				WrittenAtMs: 3, KeepExpiry: true, ExpireAfterMs: 4, ExpireAtMs: 5, ReturnOld: true, LeaseMs: 6, ExtendExpiry: true}}}}},
		{Kind: &command.Command_Import{Import: &command.Import{MaxKeys: 1, Items: []*command.Item{{Id: id, Unknown: true, Response: response,
			IsValue: true, Value: []byte("v"), AnyFingerprint: true, Fingerprint: []byte("f"), CreatedAtMs: 1, CompletedAtMs: 2, ExpiresAtMs: 3,
			RetentionMs: 4, TombstoneMs: 5, Attempt: 6, Route: "r", Request: "q", UnknownReason: "u", Checkpoint: []byte("7")}}}}},
		fsm.RoutesCommand(&command.ChangeRoutes{HasLiveKeys: []string{"o"}, Accept: []string{"a"}, EndGap: []string{"e"}, EndAllGaps: true, LostKeysOf: "n",
			Claims: []*command.Claim{{Service: "s", Name: "n", Match: "m", Settings: []*command.Setting{{Name: "a", Value: "b"}}, Purpose: "use",
				Replaces: []string{"r"}, Lookup: true, RetentionMs: 1, LeaseMs: 2, TimeoutMs: 3, ProbeAfterMs: 4, HasOlderKeys: true, SharedLookup: true}}}),
		fsm.AskCommand(testID("k"), 1, "o"),
		{Kind: &command.Command_Answer{Answer: &command.Answer{Id: id, Token: 1, Response: response, NotExecuted: true}}},
		fsm.AllowCommand(onced.AllowRequest{ID: testID("k"), Token: 1, Who: "w", Reason: "r"}),
		fsm.UseKeyCommand("o", "k"),
		{Kind: &command.Command_Erase{Erase: &command.Erase{Records: []*command.ID{id}, Values: []*command.ID{id}, Sessions: []string{"s"}, Who: "w", Reason: "r",
			Decisions: []*command.ErasedDecision{{Number: 1, AtMs: 2, Decision: decision, Route: "o", Attempt: 3}},
			Notes:     []*command.ErasedNote{{Id: id, Body: []byte("b")}}}}},
		fsm.APITokensCommand(admin.APITokenChange{Who: "w", Revoke: []admin.TokenDigest{{2}}, Confirm: []admin.TokenDigest{{3}},
			Create: &admin.APIToken{Digest: admin.TokenDigest{1}, Name: "n", Tenant: "t", Roles: []string{"client"}, ExpiresAt: 4}}),
		{Kind: &command.Command_ChangeMemory{ChangeMemory: &command.ChangeMemory{Limit: 1, Forget: []byte("f")}}},
		fsm.KeepCommand(testID("k"), 1),
	}
}

// TestEntryEncoding fails if this release cannot read the log of an older one.
func TestEntryEncoding(t *testing.T) {
	entry := &command.Entry{Version: fsm.BaseLevel, StampMs: 1_800_000_000_000, LagMs: -70, Commands: allCommands()}
	data, err := proto.MarshalOptions{Deterministic: true}.Marshal(entry)
	if err != nil {
		t.Fatal(err)
	}
	compareGolden(t, "entry.golden", data)
	decoded, err := fsm.DecodeEntry(data)
	if err != nil || !proto.Equal(entry, decoded) {
		t.Errorf("decoding the entry: got %v, %v", decoded, err)
	}
	kinds := (&command.Command{}).ProtoReflect().Descriptor().Oneofs().ByName("kind").Fields().Len()
	if kinds != len(entry.Commands) {
		t.Errorf("allCommands returns %d of %d kinds", len(entry.Commands), kinds)
	}
}

func TestDecodeEntryFromNewerRelease(t *testing.T) {
	newCommand := append([]byte{0x08, 0x01, 0x1a, 0x03}, 0xfa, 0x07, 0x00) // a command with the unknown field 127
	newVersion, _ := proto.Marshal(&command.Entry{Version: fsm.Version + 1})
	for name, data := range map[string][]byte{"command": newCommand, "version": newVersion} {
		if _, err := fsm.DecodeEntry(data); !errors.Is(err, fsm.ErrUnknownCommand) {
			t.Errorf("%s: got %v, want ErrUnknownCommand", name, err)
		}
	}
}

// TestEntryFromOlderLeader verifies that the fields of version 2 have no effect in an entry of version 1. Otherwise, the
// tables of two releases would differ during an upgrade.
func TestEntryFromOlderLeader(t *testing.T) {
	data, err := proto.Marshal(&command.Entry{Version: 1, Commands: allCommands()})
	if err != nil {
		t.Fatal(err)
	}
	entry, err := fsm.DecodeEntry(data)
	if err != nil {
		t.Fatal(err)
	}
	want := allCommands()
	r := want[0].GetReserve()
	r.Route, r.Request, r.Service, r.TimeoutMs, r.ProbeAfterMs = "", "", "", 0, 0
	want[1].GetComplete().Reason = ""
	if !proto.Equal(entry, &command.Entry{Version: 1, Commands: want}) {
		t.Errorf("got %v", entry)
	}
}

// TestPurity verifies that the state machine cannot read a clock, do I/O, or use random numbers.
func TestPurity(t *testing.T) {
	allowedImports := map[string]bool{"cmp": true, "encoding/binary": true, "errors": true, "fmt": true, "slices": true, "strings": true,
		"time": true, "github.com/onced/onced": true, "github.com/onced/onced/fsm/command": true, "github.com/onced/onced/internal/stored": true,
		"github.com/cespare/xxhash/v2": true, "google.golang.org/protobuf/proto": true,
		"github.com/onced/onced/internal/admin": true, "github.com/onced/onced/internal/routelist": true,
		"github.com/onced/onced/internal/redistable": true}
	allowedFromTime := map[string]bool{"Duration": true, "Millisecond": true, "Second": true}
	files, _ := filepath.Glob("*.go")
	for _, file := range append(files, "../internal/stored/texts.go") {
		if strings.HasSuffix(file, "_test.go") {
			continue
		}
		f, err := parser.ParseFile(token.NewFileSet(), file, nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		for _, spec := range f.Imports {
			if path := strings.Trim(spec.Path.Value, `"`); !allowedImports[path] {
				t.Errorf("%s imports %s", file, path)
			}
		}
		ast.Inspect(f, func(n ast.Node) bool {
			if s, ok := n.(*ast.SelectorExpr); ok {
				if x, ok := s.X.(*ast.Ident); ok && x.Name == "time" && !allowedFromTime[s.Sel.Name] {
					t.Errorf("%s uses time.%s", file, s.Sel.Name)
				}
			}
			return true
		})
	}
}

func FuzzDecodeRow(f *testing.F) {
	f.Add(fullRow.Append(nil))
	erased := fsm.Row{Phase: fsm.PhaseCompleted, Extra: &fsm.Extra{ErasedAt: 1, StepSeed: "s"}}
	undated := erased.Append(nil)
	undated[len(undated)-3] = 0 // ErasedAt
	f.Add(undated)
	f.Fuzz(func(t *testing.T, b []byte) {
		row, err := fsm.DecodeRow(b)
		if err != nil {
			if !errors.Is(err, fsm.ErrCorrupt) {
				t.Fatal(err)
			}
			return
		}
		again, err := fsm.DecodeRow(row.Append(nil))
		if err != nil || !cmp.Equal(row, again) {
			t.Fatalf("encoding and decoding the row again: got %+v, %v, want %+v", again, err, row)
		}
	})
}

func FuzzDecodeResponse(f *testing.F) {
	f.Add([]byte{1, 0, 201, 1, 0, 0, 0})
	f.Fuzz(func(t *testing.T, b []byte) {
		if _, err := fsm.DecodeResponse(b); err != nil && !errors.Is(err, fsm.ErrCorrupt) {
			t.Fatal(err)
		}
	})
}

func FuzzDecodeEntry(f *testing.F) {
	data, _ := proto.Marshal(&command.Entry{Version: fsm.Version, Commands: allCommands()})
	f.Add(data)
	f.Fuzz(func(t *testing.T, b []byte) {
		if _, err := fsm.DecodeEntry(b); err != nil && !errors.Is(err, fsm.ErrCorrupt) && !errors.Is(err, fsm.ErrUnknownCommand) {
			t.Fatal(err)
		}
	})
}

func TestListDoesNotCopyTheBody(t *testing.T) {
	allocations := func(body string) float64 {
		response := fmt.Appendf(nil, "\x01\x00\x64\x00%c%s\x00", len(body), body)
		row := &fsm.Row{Phase: fsm.PhaseCompleted, Retention: 1, Response: response}
		return testing.AllocsPerRun(10, func() {
			if r, _, err := fsm.ListedRecord(onced.ID{}, row, 0); err != nil || r.ResponseStatus != 100 {
				t.Fatal(r, err)
			}
		})
	}
	if with, without := allocations("body"), allocations(""); with > without {
		t.Errorf("a body takes %v allocations", with-without)
	}
}
