package fsm

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/admin"
)

// The first byte of an encoded row, decision, or response is its version.
const (
	rowVersion      = 1
	extraVersion    = 2 // of a row that ends with an Extra
	erasedVersion   = 3 // of a row that ends with an Extra, and then with the fields of an erasure
	namedVersion    = 4 // like erasedVersion, and then with a Named
	orderVersion    = 5 // like erasedVersion, and then with an OrderLookup
	decisionVersion = 1
	responseVersion = 1
)

// The flags of an encoded row.
const (
	flagRetry = 1 << iota
	flagReportedUnknown
	flagEarlierMayHaveRun
	flagDescribed // the row has a route or any other field that describes its operation
	flagImported
	flagAnyFingerprint
	flagRouted // the row has a Digest or a GapQuietAt
	flagDetached
)

// Append appends the encoding of r to b. To save space, times are stored relative to CreatedAt.
func (r *Row) Append(b []byte) []byte {
	var flags byte
	if r.Retry {
		flags |= flagRetry
	}
	if r.ReportedUnknownAt != 0 {
		flags |= flagReportedUnknown
	}
	if r.EarlierMayHaveRun {
		flags |= flagEarlierMayHaveRun
	}
	if r.Route != "" || r.Request != "" || r.Service != "" || r.UnknownReason != "" || r.Timeout != 0 || r.ProbeAfter != 0 {
		flags |= flagDescribed
	}
	if r.Imported {
		flags |= flagImported
	}
	if r.AnyFingerprint {
		flags |= flagAnyFingerprint
	}
	if r.Digest != "" || r.GapQuietAt != 0 {
		flags |= flagRouted
	}
	if r.Detached {
		flags |= flagDetached
	}
	version := byte(rowVersion)
	if r.Extra != nil {
		version = extraVersion
	}
	if r.IsErased() {
		version = erasedVersion
	}
	if r.extra().OrderLookup != nil {
		version = orderVersion
	}
	if r.named() != nil {
		version = namedVersion
	}
	b = append(b, version, byte(r.Phase), flags)
	b = binary.AppendUvarint(b, uint64(r.Attempt))
	b = binary.AppendUvarint(b, r.Token)
	b = binary.AppendVarint(b, r.CreatedAt)
	b = binary.AppendVarint(b, r.LeaseUntil-r.CreatedAt)
	b = binary.AppendVarint(b, r.CompletedAt-r.CreatedAt)
	if r.ReportedUnknownAt != 0 {
		b = binary.AppendVarint(b, r.ReportedUnknownAt-r.CreatedAt)
	}
	b = binary.AppendVarint(b, r.Lease)
	b = binary.AppendVarint(b, r.Retention)
	b = binary.AppendVarint(b, r.Tombstone)
	b = appendBytes(b, r.Fingerprint)
	b = appendBytes(b, r.Owner)
	if flags&flagDescribed != 0 {
		b = appendBytes(b, r.Route)
		b = appendBytes(b, r.Request)
		b = appendBytes(b, r.Service)
		b = appendBytes(b, r.UnknownReason)
		b = binary.AppendVarint(b, r.Timeout)
		b = binary.AppendVarint(b, r.ProbeAfter)
	}
	if flags&flagRouted != 0 {
		b = binary.AppendVarint(appendBytes(b, r.Digest), r.GapQuietAt)
	}
	b = appendBytes(appendBytes(b, r.Checkpoint), r.Response)
	if r.Extra != nil {
		b = r.Extra.append(b)
	}
	if version >= erasedVersion {
		b = appendBytes(appendInts(b, r.Extra.ErasedAt), r.Extra.StepSeed)
	}
	if version == namedVersion {
		b = r.named().append(b)
	}
	if version == orderVersion {
		b = r.Extra.OrderLookup.append(b)
	}
	return b
}

// Size returns the length of the row's encoding without its response.
func (r *Row) Size() int {
	bare := *r
	bare.Response = nil
	return len(bare.Append(make([]byte, 0, 1<<10)))
}

// DecodeRow decodes a row. It does not retain b.
func DecodeRow(b []byte) (*Row, error) {
	d := decoder{b: b}
	version := d.byte()
	r := &Row{Phase: Phase(d.byte())}
	flags := d.byte()
	r.Retry, r.EarlierMayHaveRun = flags&flagRetry != 0, flags&flagEarlierMayHaveRun != 0
	r.Imported, r.AnyFingerprint = flags&flagImported != 0, flags&flagAnyFingerprint != 0
	r.Detached = flags&flagDetached != 0
	attempt := d.uvarint()
	r.Attempt, r.Token = uint32(attempt), d.uvarint()
	r.CreatedAt = d.varint()
	r.LeaseUntil, r.CompletedAt = r.CreatedAt+d.varint(), r.CreatedAt+d.varint()
	if flags&flagReportedUnknown != 0 {
		r.ReportedUnknownAt = r.CreatedAt + d.varint()
	}
	r.Lease, r.Retention, r.Tombstone = d.varint(), d.varint(), d.varint()
	r.Fingerprint, r.Owner = string(d.bytes()), string(d.bytes())
	if flags&flagDescribed != 0 {
		r.Route, r.Request, r.Service, r.UnknownReason = string(d.bytes()), string(d.bytes()), string(d.bytes()), string(d.bytes())
		r.Timeout, r.ProbeAfter = d.varint(), d.varint()
	}
	if flags&flagRouted != 0 {
		r.Digest, r.GapQuietAt = d.text(), d.varint()
	}
	r.Checkpoint, r.Response = slices.Clone(d.bytes()), slices.Clone(d.bytes())
	last := PhaseTombstone
	if v := version; v >= extraVersion && v <= orderVersion {
		r.Extra, version, last = d.extra(), rowVersion, PhaseFree
		if v >= erasedVersion {
			r.Extra.ErasedAt, r.Extra.StepSeed = d.varint(), d.text()
		}
		if v == erasedVersion && !r.IsErased() {
			return nil, fmt.Errorf("decoding an erased row without the time of its erasure: %w", ErrCorrupt)
		}
		if v == namedVersion {
			r.Extra.Named = d.named()
		}
		if v == orderVersion {
			r.Extra.OrderLookup = d.orderLookup()
		}
	}
	if err := d.finish("row", version, rowVersion); err != nil {
		return nil, err
	}
	if r.Phase < PhaseRunning || r.Phase > last || r.Detached && r.Phase != PhaseCompleted || attempt != uint64(r.Attempt) {
		return nil, fmt.Errorf("decoding row with phase %d, flags %#x, and attempt %d: %w", r.Phase, flags, attempt, ErrCorrupt)
	}
	return r, nil
}

// AppendDecision appends the encoding of d to b.
func AppendDecision(b []byte, d *admin.Decision) []byte {
	b = binary.AppendVarint(append(b, decisionVersion), int64(d.At))
	b = binary.AppendUvarint(appendID(b, d.ID), uint64(d.Attempt))
	for _, text := range []string{d.Who, d.Action, d.Reason, d.Route, d.Request} {
		b = appendBytes(b, text)
	}
	return b
}

// DecodeDecision decodes a decision. It does not retain b.
func DecodeDecision(b []byte) (*admin.Decision, error) {
	d := decoder{b: b}
	version := d.byte()
	decision := &admin.Decision{
		At:      onced.Instant(d.varint()),
		ID:      onced.ID{Tenant: string(d.bytes()), Scope: string(d.bytes()), Key: onced.Key(d.bytes())},
		Attempt: uint32(d.uvarint()),
	}
	for _, text := range []*string{&decision.Who, &decision.Action, &decision.Reason, &decision.Route, &decision.Request} {
		*text = string(d.bytes())
	}
	if err := d.finish("decision", version, decisionVersion); err != nil {
		return nil, err
	}
	return decision, nil
}

// appendResponse appends the encoding of r. It does not use protobuf, whose encoding is not canonical.
func appendResponse(b []byte, r *command.Response) []byte {
	size := 5*binary.MaxVarintLen32 + len(r.GetBody()) + len(r.GetReference())
	for _, h := range r.GetHeaders() {
		size += 2*binary.MaxVarintLen32 + len(h.GetName()) + len(h.GetValue())
	}
	b = slices.Grow(b, size)
	var omitted byte
	if r.GetBodyOmitted() {
		omitted = 1
	}
	b = append(b, responseVersion, omitted)
	b = binary.AppendUvarint(b, uint64(uint32(r.GetStatus())))
	b = binary.AppendUvarint(b, uint64(len(r.GetHeaders())))
	for _, h := range r.GetHeaders() {
		b = appendBytes(b, h.GetName())
		b = appendBytes(b, h.GetValue())
	}
	b = appendBytes(b, r.GetBody())
	return appendBytes(b, r.GetReference())
}

// DecodeResponse decodes the response of a completed row. It does not retain b.
func DecodeResponse(b []byte) (*onced.Response, error) {
	r, err := viewResponse(b)
	if err == nil {
		r.Body = slices.Clone(r.Body)
	}
	return r, err
}

// viewResponse is like DecodeResponse, but the body is a part of b.
func viewResponse(b []byte) (*onced.Response, error) {
	d := decoder{b: b}
	version := d.byte()
	r := &onced.Response{BodyOmitted: d.byte() != 0, Status: int(d.uvarint())}
	headers := d.uvarint()
	if headers > uint64(len(d.b)) { // Each header has at least two bytes.
		return nil, fmt.Errorf("decoding response: %d headers in %d bytes: %w", headers, len(d.b), ErrCorrupt)
	}
	if headers > 0 {
		r.Headers = make([]onced.Header, headers)
	}
	for i := range r.Headers {
		r.Headers[i] = onced.Header{Name: string(d.bytes()), Value: string(d.bytes())}
	}
	r.Body = d.bytes()
	r.Reference = string(d.bytes())
	if err := d.finish("response", version, responseVersion); err != nil {
		return nil, err
	}
	return r, nil
}

func appendBytes[T ~string | ~[]byte](b []byte, s T) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

// decoder reads fields from the start of b. After an error, all fields are zero.
type decoder struct {
	b      []byte
	failed bool
}

func (d *decoder) fail() { d.b, d.failed = nil, true }

func (d *decoder) byte() byte {
	if len(d.b) == 0 {
		d.fail()
		return 0
	}
	c := d.b[0]
	d.b = d.b[1:]
	return c
}

func (d *decoder) uvarint() uint64 {
	v, n := binary.Uvarint(d.b)
	if n <= 0 {
		d.fail()
		return 0
	}
	d.b = d.b[n:]
	return v
}

func (d *decoder) varint() int64 {
	v, n := binary.Varint(d.b)
	if n <= 0 {
		d.fail()
		return 0
	}
	d.b = d.b[n:]
	return v
}

// bytes returns a subslice of the input, or nil if the field is empty.
func (d *decoder) bytes() []byte {
	n := d.uvarint()
	if n > uint64(len(d.b)) {
		d.fail()
	}
	if d.failed || n == 0 {
		return nil
	}
	field := d.b[:n]
	d.b = d.b[n:]
	return field
}

// finish returns an error unless the version is supported and the whole input was valid.
func (d *decoder) finish(what string, version, supported byte) error {
	switch {
	case version != supported:
		return fmt.Errorf("decoding %s of version %d (supported: %d): %w", what, version, supported, ErrCorrupt)
	case d.failed || len(d.b) != 0:
		return fmt.Errorf("decoding %s: %w", what, ErrCorrupt)
	}
	return nil
}
