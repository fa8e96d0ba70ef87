package legacy

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/disk"
)

// The flags of an encoded row.
const (
	flagRetry = 1 << iota
	flagReportedUnknown
	flagCheckpoint
	flagResponse
	allFlags = flagRetry | flagReportedUnknown | flagCheckpoint | flagResponse
)

// decodeRow decodes a row of level 1. The encoding of its response is still today's.
func decodeRow(b []byte) (*fsm.Row, error) {
	d := decoder{b: b}
	version := d.byte()
	r := fsm.Row{Phase: fsm.Phase(d.byte())}
	flags := d.byte()
	r.Retry = flags&flagRetry != 0
	r.Attempt, r.Token = uint32(d.uvarint()), d.uvarint()
	r.CreatedAt = d.varint()
	r.LeaseUntil, r.CompletedAt = r.CreatedAt+d.varint(), r.CreatedAt+d.varint()
	r.Lease, r.Retention, r.Tombstone = d.varint(), d.varint(), d.varint()
	r.Fingerprint, r.Owner = string(d.bytes()), string(d.bytes())
	if flags&flagCheckpoint != 0 {
		r.Checkpoint = slices.Clone(d.bytes())
	}
	if flags&flagResponse != 0 {
		r.Response = slices.Clone(d.bytes())
	}
	d.failed = d.failed || version != 1 || flags&^allFlags != 0 || r.Phase < fsm.PhaseRunning || r.Phase > fsm.PhaseTombstone
	return derive(r, flags&flagReportedUnknown != 0), d.finish("a row")
}

// derive sets the fields that level 1 did not store. They depend only on the fields that it did store, and each errs
// toward not running the operation again:
//
//   - The row said only whether its holder had reported an unknown outcome. A holder does that before its lease ends.
//   - The row did not say whether an attempt knew the outcome of the previous one. With the policy retry, it need not.
func derive(r fsm.Row, reportedUnknown bool) *fsm.Row {
	r.ReportedUnknownAt = 0
	if reportedUnknown {
		r.ReportedUnknownAt = r.LeaseUntil
	}
	r.EarlierMayHaveRun = r.Retry && r.Attempt > 1 && !r.Settled()
	return &r
}

// decoder reads fields from the start of b. After an error, all fields are zero.
type decoder struct {
	b      []byte
	failed bool
}

func (d *decoder) take(n uint64) []byte {
	if n > uint64(len(d.b)) {
		d.b, d.failed = nil, true
	}
	if d.failed || n == 0 {
		return nil
	}
	field := d.b[:n]
	d.b = d.b[n:]
	return field
}

func (d *decoder) byte() byte {
	if b := d.take(1); b != nil {
		return b[0]
	}
	return 0
}

func (d *decoder) uvarint() uint64 {
	v, n := binary.Uvarint(d.b)
	d.failed = d.failed || n <= 0
	d.take(uint64(max(n, 0)))
	return v
}

// varint undoes the zigzag encoding of binary.AppendVarint.
func (d *decoder) varint() int64 {
	v := d.uvarint()
	return int64(v>>1) ^ -int64(v&1)
}

func (d *decoder) bytes() []byte { return d.take(d.uvarint()) }

// finish returns an error unless the whole input was valid.
func (d *decoder) finish(what string) error {
	if d.failed || len(d.b) != 0 {
		return fmt.Errorf("%w: %s cannot be decoded", disk.ErrDamaged, what)
	}
	return nil
}
