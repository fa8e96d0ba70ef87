package store

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/crypt"
	"github.com/onced/onced/store/internal/cryptfs"
)

var keyA, keyB = crypt.NewKey(sha256.Sum256([]byte("a"))), crypt.NewKey(sha256.Sum256([]byte("b")))

func cards(last uint64) (all []string) {
	for n := range last {
		all = append(all, card(n+1))
	}
	return all
}

func storeCards(t testing.TB, d *Dir, first, last uint64) {
	t.Helper()
	for n := first; n <= last; n++ {
		mustStore(t, d, []*raft.Log{{Index: n, Term: 1, Type: raft.LogCommand, Data: []byte(card(n))}})
	}
}

// commitCards adds rows to the table, and flushes them. They are large enough to span several packages of a file.
func commitCards(t testing.TB, d *Dir, first, last uint64) {
	t.Helper()
	for n := first; n <= last; n++ {
		commit(t, d.Table(), n, func(tx *Tx) {
			tx.PutMeta(fsm.Meta{RaisedLevel: fsm.Version, ClusterID: "c"})
			tx.PutRow(keyOf(n), nil, cardResponse(n))
		})
	}
	must(t, d.Table().Flush())
}

func cardResponse(n uint64) *fsm.Row {
	body := []byte(card(n))
	for sum := sha256.Sum256(body); len(body) < 1<<14; sum = sha256.Sum256(sum[:]) {
		body = append(body, sum[:]...)
	}
	return completed(n, int64(1_000_000+n), "\x01\x00\x64\x00\x80\x80\x01"+string(body[:1<<14])+"\x00")
}

func checkCards(t testing.TB, d *Dir, last uint64) {
	t.Helper()
	for n := uint64(1); n <= last; n++ {
		if row, err := d.Table().Row(keyOf(n)); err != nil || row == nil || !bytes.Equal(row.Response, cardResponse(n).Response) {
			t.Fatalf("row %d is missing or has changed: %v", n, err)
		}
	}
}

func openWith(t testing.TB, path string, keys ...*crypt.Key) (*Dir, error) {
	d, err := Open(path, Options{Fatal: noFatal(t), CacheBytes: 1 << 20, Keys: keys})
	if err == nil {
		t.Cleanup(func() { mustClose(t, d) })
	}
	return d, err
}

func mustOpenWith(t testing.TB, path string, keys ...*crypt.Key) *Dir {
	t.Helper()
	d, err := openWith(t, path, keys...)
	must(t, err)
	return d
}

func wantKeysInUse(t *testing.T, d *Dir, want ...crypt.ID) {
	t.Helper()
	slices.Sort(want)
	if got, err := d.KeysInUse(); err != nil || !slices.Equal(got, want) {
		t.Fatalf("got the keys %q, %v, want %q", got, err, want)
	}
}

func wantMissing(t *testing.T, err error, key *crypt.Key) {
	t.Helper()
	missing, ok := errors.AsType[*crypt.MissingKeyError](err)
	if !ok || missing.Needs != key.ID() || errors.Is(err, ErrDamaged) || strings.Contains(err.Error(), "--replace") {
		t.Fatalf("got the error %v, want one that names the key %s, and no damage", err, key)
	}
}

func saveBackup(t *testing.T, d *Dir) (path string, data []byte) {
	t.Helper()
	b, err := d.Table().OpenBackup()
	must(t, err)
	data, err = io.ReadAll(b)
	path = filepath.Join(t.TempDir(), "backup")
	must(t, errors.Join(err, b.Close(), os.WriteFile(path, data, 0o600)))
	return path, data
}

// TestOnlyDataBindsADirectoryToItsKey starts a node with one key, and then with another.
func TestOnlyDataBindsADirectoryToItsKey(t *testing.T) {
	t.Parallel()
	inPhase := func(phase Phase) func(*Dir) {
		return func(d *Dir) {
			must(t, d.SetIdentity(Identity{ClusterID: "c", NodeID: "n1", ServerID: "n1/a", Phase: phase}))
		}
	}
	for name, tc := range map[string]struct {
		use   func(*Dir)
		bound bool
	}{
		"new":     {func(*Dir) {}, false},
		"joining": {inPhase(PhaseJoining), false},
		"invited": {inPhase(PhaseInvited), true},
		"member":  {inPhase(PhaseMember), true},
		"term":    {func(d *Dir) { inPhase(PhaseJoining)(d); mustSetTerm(t, d, 1) }, true},
		"rows":    {func(d *Dir) { commitCards(t, d, 1, 1) }, true},
	} {
		path := filepath.Join(t.TempDir(), name)
		d := mustOpenWith(t, path, keyA)
		tc.use(d)
		mustClose(t, d)
		if tc.bound {
			if _, err := openWith(t, path, keyB); !errors.As(err, new(*crypt.MissingKeyError)) {
				t.Errorf("%s: got the error %v, want a missing key", name, err)
			}
			continue
		}
		for _, keys := range []crypt.Ring{{keyB}, nil, {keyA}, {keyB, keyA}} {
			d = mustOpenWith(t, path, keys...)
			wantKeysInUse(t, d, keys.First().ID())
			mustClose(t, d)
		}
	}
}

func TestEncryptionHidesCards(t *testing.T) {
	t.Parallel()
	for _, keys := range []crypt.Ring{nil, {keyA}} {
		path := t.TempDir()
		d := mustOpenWith(t, path, keys...)
		mustSetTerm(t, d, 1)
		storeCards(t, d, 1, 20)
		commitCards(t, d, 1, 20)
		backup, _ := saveBackup(t, d)
		mustClose(t, d)
		for _, root := range []string{filepath.Join(path, logDir), filepath.Join(path, tableName(1)), backup} {
			if got := search(t, cards(20), root); len(got) != 20*(1-len(keys)) {
				t.Errorf("with the keys %v, %s has %d cards", keys, root, len(got))
			}
		}
		d = mustOpenWith(t, path, keys...)
		checkCards(t, d, 20)
		var entry raft.Log
		if err := d.Logs().GetLog(7, &entry); err != nil || string(entry.Data) != card(7) || entry.Type != raft.LogCommand {
			t.Errorf("got the entry %+v, %v", entry, err)
		}
	}
}

func TestMissingKeyIsNoDamage(t *testing.T) {
	t.Parallel()
	path := t.TempDir()
	d := mustOpenWith(t, path, keyA, keyB)
	mustSetTerm(t, d, 1)
	commitCards(t, d, 1, 3)
	_, backup := saveBackup(t, d)
	must(t, d.UseKey(keyB.ID()))
	storeCards(t, d, 1, 3) // Only the log has the second key.
	mustClose(t, d)
	for _, c := range []struct {
		has   crypt.Ring
		needs *crypt.Key
	}{{nil, keyA}, {crypt.Ring{keyB}, keyA}, {crypt.Ring{keyA}, keyB}} {
		_, err := openWith(t, path, c.has...)
		wantMissing(t, err, c.needs)
	}
	checkCards(t, mustOpenWith(t, path, keyB, keyA), 3)

	restored := filepath.Join(t.TempDir(), "restored")
	_, err := RestoreBackup(restored, bytes.NewReader(backup), RestoreOptions{NewCluster: newCluster, Keys: &crypt.Ring{keyB}})
	wantMissing(t, err, keyA)
	_, err = RestoreBackup(restored, bytes.NewReader(backup), RestoreOptions{NewCluster: newCluster, Keys: &crypt.Ring{keyB, keyA}})
	must(t, err)
	checkCards(t, mustOpenWith(t, restored, keyB, keyA), 3)

	receiver := mustOpenWith(t, t.TempDir(), keyB)
	wantMissing(t, install(receiver, 3, 1, backup), keyA)
	if receiver.Snapshots().LastIndex() != 0 {
		t.Error("the node has kept a snapshot that it cannot read")
	}
}

// TestNewKeyWhileInUse turns encryption on and rotates the key, while the table is written, read, compacted, and backed up.
func TestNewKeyWhileInUse(t *testing.T) {
	t.Parallel()
	path := t.TempDir()
	d := mustOpenWith(t, path)
	mustSetTerm(t, d, 1)
	commitCards(t, d, 1, 30)
	must(t, d.SetIdentity(Identity{ClusterID: "c", NodeID: "n", ServerID: "n/1", Phase: PhaseMember}))
	mustClose(t, d)
	d = mustOpenWith(t, path, keyA)
	must(t, d.AddKeys(crypt.Ring{keyB}))
	wantKeysInUse(t, d, crypt.None)
	last := uint64(30)
	for _, key := range []*crypt.Key{keyA, keyB} {
		checkCards(t, d, last) // opens all files
		must(t, d.UseKey(key.ID()))
		backup, data := saveBackup(t, d)
		if got, err := BackupKey(bytes.NewReader(data)); err != nil || got != key.String() || search(t, cards(last), backup) != nil {
			t.Errorf("a backup before the rewrite has the key %q, %v, or has cards", got, err)
		}
		var work sync.WaitGroup
		work.Go(func() {
			if err := errors.Join(d.Table().Encrypt(t.Context(), silent), d.Table().Purge(t.Context(), silent)); err != nil {
				t.Error(err)
			}
		})
		for range 10 {
			commitCards(t, d, last+1, last+3)
			last += 3
			checkCards(t, d, last)
		}
		work.Wait()
		wantKeysInUse(t, d, key.ID())
		if got := search(t, cards(last), path); got != nil {
			t.Errorf("the files have %d cards", len(got))
		}
		wantNoDeletedFiles(t, path)
	}
	if id, _ := d.Identity(); id.FormatVersion != encryptedFormat {
		t.Errorf("the directory has the format %d, which earlier releases would open", id.FormatVersion)
	}
	mustClose(t, d)
	checkCards(t, mustOpenWith(t, path, keyB), last)
}

// wantNoDeletedFiles verifies, on Linux, that the process holds no replaced file, whose old bytes would stay on the disk.
func wantNoDeletedFiles(t *testing.T, dir string) {
	t.Helper()
	deleted := func() (paths []string) {
		handles, _ := filepath.Glob("/proc/self/fd/*")
		for _, handle := range handles {
			if path, _ := os.Readlink(handle); strings.HasPrefix(path, dir) && strings.HasSuffix(path, " (deleted)") {
				paths = append(paths, path)
			}
		}
		return paths
	}
	for try := 0; deleted() != nil; try++ { // A compaction may be removing one right now.
		if pause(t.Context(), purgePause); try == 500 {
			t.Fatalf("still open: %q", deleted())
		}
	}
}

func TestChangedCiphertextIsDamage(t *testing.T) {
	t.Parallel()
	for _, offset := range []int{10, cryptfs.HeaderBytes + 100} { // in the key's ID, and in a block
		path := t.TempDir()
		d := mustOpenWith(t, path, keyA)
		mustSetTerm(t, d, 1)
		commitCards(t, d, 1, 10)
		mustClose(t, d)
		tables, _ := filepath.Glob(filepath.Join(path, tableName(1), "*.sst"))
		data, err := os.ReadFile(tables[0])
		must(t, err)
		data[offset] ^= 1
		must(t, os.WriteFile(tables[0], data, 0o600))
		if d, err = Open(path, Options{Fatal: func(error) {}, Keys: crypt.Ring{keyA}}); err == nil {
			_, err = d.Table().Row(keyOf(1))
			_ = d.Close()
		}
		if !errors.Is(err, ErrDamaged) {
			t.Errorf("byte %d has changed: got the error %v", offset, err)
		}
	}
}

// TestEncryptedFormat reads stored bytes, so that neither a derivation nor a format can change unnoticed. With -record-encodings, it
// creates them if they are missing.
func TestEncryptedFormat(t *testing.T) {
	t.Parallel()
	const backupFile, entryFile = "testdata/format-3.backup", "testdata/format-3.entry"
	if _, err := os.Stat(backupFile); err != nil && *recordEncodings {
		d := mustOpenWith(t, t.TempDir(), keyA)
		fill(t, d.Table(), 1, 3)
		commit(t, d.Table(), 4, func(tx *Tx) { tx.PutMeta(fsm.Meta{ClusterID: "c"}) })
		_, data := saveBackup(t, d)
		entry := d.logs.appendSealed(nil, &raft.Log{Index: 1, Term: 2, Data: []byte("d")}, keyA)
		must(t, errors.Join(os.WriteFile(backupFile, data, 0o644), os.WriteFile(entryFile, entry[entryHeader:], 0o644)))
	}
	backup, err1 := os.ReadFile(backupFile)
	value, err2 := os.ReadFile(entryFile)
	path := filepath.Join(t.TempDir(), "restored")
	origin, err3 := RestoreBackup(path, bytes.NewReader(backup), RestoreOptions{NewCluster: newCluster, Keys: &crypt.Ring{keyA}})
	must(t, errors.Join(err1, err2, err3))
	var entry raft.Log
	must(t, errors.Join(decodeEntry(value, &entry), mustOpenWith(t, path, keyA).logs.unseal(&entry)))
	if origin.Records != 3 || string(entry.Data) != "d" {
		t.Errorf("got %d records and the entry %+v", origin.Records, entry)
	}
}
