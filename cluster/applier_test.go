package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/lab/faultfs"
	"github.com/onced/onced/store"
)

func entryData(c *command.Command) []byte {
	data, _ := proto.Marshal(&command.Entry{Version: fsm.Version, StampMs: 1_800_000_000_000, Commands: []*command.Command{c}})
	return data
}

func reserveData(key string) []byte {
	r := onced.ReserveRequest{ID: onced.ID{Tenant: "acme", Key: onced.Key(key)}, Owner: strings.Repeat("o", maxExpireBytes)}
	return entryData(fsm.ReserveCommand(r.WithDefaults()))
}

func noError(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// openBadLog returns a directory with an empty table and five entries, of which the third has the given data.
func openBadLog(t *testing.T, bad []byte) (OfflineConfig, *store.Dir, []*raft.Log) {
	cfg := OfflineConfig{NodeID: "n1", DataDir: t.TempDir(), Address: "127.0.0.1:1", Before: new(uint64(3))}
	dir, err := store.Open(cfg.DataDir, store.Options{Fatal: func(error) {}, Work: store.WorkRecover})
	noError(t, err)
	t.Cleanup(func() { _ = dir.Close() })
	var logs []*raft.Log
	for i, data := range [][]byte{reserveData("a"), reserveData("b"), bad, reserveData("c"), reserveData("d")} {
		logs = append(logs, &raft.Log{Index: uint64(i + 1), Term: 1, Data: data})
	}
	noError(t, dir.Stable().SetUint64([]byte("CurrentTerm"), 1), dir.Logs().StoreLogs(logs),
		dir.SetIdentity(store.Identity{ClusterID: strings.Repeat("c", 32), NodeID: "n1", ServerID: "n1", Phase: store.PhaseMember}))
	return cfg, dir, logs
}

func runRecovery(cfg OfflineConfig) error {
	r, err := PlanRecovery(cfg)
	if err != nil {
		return err
	}
	_, _, err = r.Run()
	return errors.Join(err, r.Close())
}

// exportTwoKeys verifies that an export has the keys from before the bad entry, and returns its log.
func exportTwoKeys(t *testing.T, cfg OfflineConfig) string {
	t.Helper()
	var log bytes.Buffer
	stored, err := OpenEncryptedKeys(t.Context(), cfg.DataDir, nil, slog.New(slog.NewTextHandler(&log, nil)))
	noError(t, err)
	page, err := stored.Export(t.Context(), "")
	noError(t, err, stored.Close())
	if len(page.Items) != 2 {
		t.Errorf("the export has %+v, want a and b", page.Items)
	}
	return log.String()
}

func TestBadEntryInBatch(t *testing.T) {
	for name, bad := range map[string][]byte{"undecodable": bytes.Repeat([]byte{0xff}, 50), "invalid key": reserveData("\x00")} {
		t.Run(name, func(t *testing.T) {
			cfg, dir, logs := openBadLog(t, bad)
			a := newOfflineApplier(dir, slog.New(slog.DiscardHandler))
			var err error
			a.fatal = func(cause error) { err = cause }
			a.ApplyBatch(logs[:4])
			a.ApplyBatch(logs[4:])
			if !strings.Contains(fmt.Sprint(err), "entry 3 cannot be applied") || a.table.Applied() != 2 {
				t.Errorf("got the error %v, and a table up to entry %d", err, a.table.Applied())
			}
			if _, err := a.Snapshot(); err == nil {
				t.Error("a snapshot can skip the entry")
			}
			noError(t, dir.Close(), runRecovery(cfg))
			exportTwoKeys(t, cfg)
		})
	}
}

// A recovery of 1.1.0 has marked the directory as unfinished, and then panicked without writing its table.
func TestBadEntryAfterFailedRecovery(t *testing.T) {
	cfg, dir, _ := openBadLog(t, reserveData("\x00"))
	noError(t, dir.Begin(), dir.Close())
	if log := exportTwoKeys(t, cfg); !strings.Contains(log, "from=3 to=5") || !strings.Contains(log, "entry 3 cannot be applied") {
		t.Errorf("the export does not say what it leaves out:\n%s", log)
	}
	tooLate := cfg
	tooLate.Before = new(uint64(5))
	if err := runRecovery(tooLate); !errors.Is(err, errBadEntry) {
		t.Errorf("a recovery that includes the entry: got the error %v", err)
	}
	noError(t, runRecovery(cfg))
}

func TestBadEntryWithWrongIndex(t *testing.T) {
	cfg, dir, _ := openBadLog(t, reserveData("\x00"))
	mark, err := dir.OpenCommitMark()
	noError(t, err)
	noError(t, mark.Set(2, 1), mark.Close(), dir.Close())
	for _, index := range []uint64{0, 1, 2, 6, 1<<64 - 1} {
		wrong := cfg
		wrong.Before = &index
		if err := runRecovery(wrong); !Refused(err) {
			t.Fatalf("before %d: got the error %v, want a refusal", index, err)
		}
	}
	dir, err = store.Open(cfg.DataDir, store.Options{Fatal: func(error) {}})
	noError(t, err)
	noError(t, dir.Close())
	r, err := PlanRecovery(cfg)
	noError(t, err)
	defer r.Close()
	if r.Plan.Applied != 0 || r.Plan.Discarded != 3 {
		t.Errorf("got the plan %+v", r.Plan)
	}
}

// After an interruption, an export works, and so does the same command, even if the log is already deleted.
func TestBadEntryWithInterruptedRecovery(t *testing.T) {
	for _, file := range []string{"meta.json", "identity.json"} {
		cfg, dir, _ := openBadLog(t, reserveData("\x00"))
		noError(t, dir.Close())
		interrupted, failing := errors.New("interrupted"), cfg
		failing.FS = faultfs.New(vfs.Default, func(op faultfs.Op) error {
			if faultfs.IsWrite(op) && strings.Contains(op.Path, file) {
				return interrupted
			}
			return nil
		})
		if err := runRecovery(failing); !errors.Is(err, interrupted) {
			t.Fatalf("%s: got the error %v", file, err)
		}
		exportTwoKeys(t, cfg)
		noError(t, runRecovery(cfg))
		exportTwoKeys(t, cfg)
	}
}

// Reading a record allocates memory, so the allocations show whether a start reads each one.
func TestNewApplierReadsNoOpenKeys(t *testing.T) {
	const keys = 5000
	dir, err := store.Open(t.TempDir(), store.Options{Fatal: func(error) {}, Work: store.WorkRecover})
	noError(t, err)
	defer dir.Close()
	var logs []*raft.Log
	for i := range uint64(keys) {
		logs = append(logs, &raft.Log{Index: i + 1, Term: 1, Data: reserveData(fmt.Sprint(i))})
	}
	log := slog.New(slog.DiscardHandler)
	noError(t, newOfflineApplier(dir, log).applyAll(logs, make([]any, keys)))

	if got := testing.AllocsPerRun(10, func() { newOfflineApplier(dir, log) }); got >= keys {
		t.Errorf("a start with %d open keys allocates %v times", keys, got)
	}
}
