package wire

import (
	"bytes"
	"encoding/json/jsontext"
	"errors"
	"slices"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/protect"
)

// recordBody is a record (spec §5.2).
type recordBody struct {
	Key     string         `json:"key"`
	Scope   string         `json:"scope"`
	Tenant  string         `json:"tenant"`
	State   state          `json:"state"`
	Details *recordDetails `json:",embed"` // nil if the record is absent, and has no attempts

	// Only a list has these.
	ResponseStatus  int              `json:"response_status,omitzero"`
	Result          string           `json:"result,omitzero"`
	EarlierAttempts []admin.Sentence `json:"earlier_attempts,omitempty"`
}

type recordDetails struct {
	Fingerprint       string            `json:"fingerprint"`
	Attempt           uint32            `json:"attempt"`
	Token             uint64            `json:"token,omitzero"`
	Owner             string            `json:"owner"`
	Route             string            `json:"route,omitzero"`
	Request           string            `json:"request,omitzero"`
	Service           string            `json:"service,omitzero"`
	RouteDigest       string            `json:"route_digest,omitzero"`
	Imported          bool              `json:"imported,omitzero"`
	Timeout           duration          `json:"timeout,omitzero"`
	ProbeAfter        duration          `json:"probe_after,omitzero"`
	OnLapse           onLapse           `json:"on_lapse,omitzero"`
	CreatedAt         onced.Instant     `json:"created_at"`
	Lease             duration          `json:"lease,omitzero"`
	LeaseExpiresAt    onced.Instant     `json:"lease_expires_at,omitzero"`
	ReportedUnknownAt onced.Instant     `json:"reported_unknown_at,omitzero"`
	UnknownReason     string            `json:"unknown_reason,omitzero"`
	MayRunUntil       onced.Instant     `json:"may_run_until,omitzero"` // follows from the other fields
	GapQuietAt        onced.Instant     `json:"gap_quiet_at,omitzero"`
	CompletedAt       onced.Instant     `json:"completed_at,omitzero"`
	ExpiresAt         onced.Instant     `json:"expires_at,omitzero"`
	Response          *responseBody     `json:"response,omitzero"`
	Lookup            *onced.Lookup     `json:"lookup,omitzero"`
	Step              *onced.Step       `json:"step,omitzero"`
	Steps             []string          `json:"steps,omitempty"`
	Unfinished        bool              `json:"unfinished,omitzero"`
	Operation         *onced.Progress   `json:"operation,omitzero"`
	Attempts          []onced.Attempt   `json:"attempts,omitempty"`
	Subject           subjectBody       `json:",embed"`
	Declined          bool              `json:"declined,omitzero"`
	Allowed           bool              `json:"allowed,omitzero"`
	Blocks            bool              `json:"blocks,omitzero"` // follows from the other fields
	WouldRefuse       onced.Code        `json:"would_refuse,omitzero"`
	Repeats           *repeatBody       `json:"repeats,omitzero"`
	ErasedAt          onced.Instant     `json:"erased_at,omitzero"`
	ErasedLabels      labels            `json:"erased_labels,omitzero"`
	OrderStatus       onced.OrderStatus `json:"order_status,omitzero"`
	Unconfirmed       bool              `json:"unconfirmed,omitzero"`
	TombstoneUntil    onced.Instant     `json:"tombstone_until,omitzero"`
}

func newRecord(r onced.Record) *recordBody {
	b := &recordBody{Key: string(r.Key), Scope: r.Scope, Tenant: r.Tenant, State: state(r.State), ResponseStatus: r.ResponseStatus}
	if r.State != onced.StateAbsent || len(r.Attempts) > 0 {
		lease := duration(r.Lease)
		if r.LeaseExpiresAt == 0 { // the operation has been settled
			lease = 0
		}
		b.Details = &recordDetails{r.Fingerprint, r.Attempt, uint64(r.Token), r.Owner, r.Route, r.Request, r.Service, r.RouteDigest, r.Imported,
			duration(r.Timeout), duration(r.ProbeAfter), onLapse(r.OnLapse), r.CreatedAt,
			lease, r.LeaseExpiresAt, r.ReportedUnknownAt, r.UnknownReason, protect.MayRunUntil(r), r.GapQuietAt, r.CompletedAt, r.ExpiresAt,
			newResponse(r.Response, TextBody),
			r.Lookup, r.Step, r.Steps, r.Unfinished, r.Operation, r.Attempts,
			newSubject(r.Subject), r.Declined, r.Allowed, r.Blocks(), r.WouldRefuse, newRepeat(r.Repeats), r.ErasedAt, erasedLabels(r.Subject),
			r.OrderStatus, r.Unconfirmed, 0}
		if r.ExpiresAt != 0 && r.Tombstone > 0 {
			b.Details.TombstoneUntil = min(r.ExpiresAt.Add(r.Tombstone), admin.MaxInstant)
		}
	}
	return b
}

func (b *recordBody) record() (onced.Record, error) {
	if b == nil || b.Tenant == "" {
		return onced.Record{}, errors.New("the response is not a record")
	}
	r := onced.Record{ID: onced.ID{Tenant: b.Tenant, Scope: b.Scope, Key: onced.Key(b.Key)}, State: onced.State(b.State), ResponseStatus: b.ResponseStatus}
	d := b.Details
	if d == nil {
		return r, nil
	}
	r.Fingerprint, r.Attempt, r.Token, r.Owner = d.Fingerprint, d.Attempt, onced.Token(d.Token), d.Owner
	r.Route, r.Request, r.Service, r.UnknownReason = d.Route, d.Request, d.Service, d.UnknownReason
	r.RouteDigest = d.RouteDigest
	r.Timeout, r.ProbeAfter, r.OnLapse = time.Duration(d.Timeout), time.Duration(d.ProbeAfter), onced.OnLapse(d.OnLapse)
	r.CreatedAt, r.Lease, r.LeaseExpiresAt = d.CreatedAt, time.Duration(d.Lease), d.LeaseExpiresAt
	r.ReportedUnknownAt, r.Imported, r.GapQuietAt = d.ReportedUnknownAt, d.Imported, d.GapQuietAt
	r.CompletedAt, r.ExpiresAt, r.ErasedAt, r.OrderStatus = d.CompletedAt, d.ExpiresAt, d.ErasedAt, d.OrderStatus
	r.Lookup, r.Step, r.Steps, r.Unfinished, r.Operation, r.Attempts = d.Lookup, d.Step, d.Steps, d.Unfinished, d.Operation, d.Attempts
	r.Subject, r.Declined, r.Allowed, r.WouldRefuse, r.Repeats = d.Subject.withErased(d.ErasedLabels), d.Declined, d.Allowed, d.WouldRefuse, d.Repeats.repeat()
	r.Unconfirmed = d.Unconfirmed
	r.Tombstone = max(d.TombstoneUntil, d.ExpiresAt).Sub(d.ExpiresAt)
	var err error
	r.Response, err = d.Response.response()
	return r, err
}

// EncodeRecord returns a record as JSON, including its response if it has one.
func EncodeRecord(r onced.Record) []byte { return encode(newRecord(r)) }

// DecodeRecord decodes a record.
func DecodeRecord(data []byte) (onced.Record, error) {
	var b recordBody
	if err := decodeResponse(data, &b); err != nil {
		return onced.Record{}, err
	}
	return b.record()
}

type listBody struct {
	Records    []*recordBody `json:"records"`
	NextCursor *string       `json:"next_cursor"`
}

// EncodeList returns the response to a list call.
func EncodeList(page onced.ListResult) []byte { return encode(newList(page)) }

func newList(page onced.ListResult) listBody {
	b := listBody{Records: make([]*recordBody, len(page.Records)), NextCursor: &page.NextCursor}
	for i, r := range page.Records {
		r.Response = nil
		b.Records[i] = newRecord(r)
		b.Records[i].Result, b.Records[i].EarlierAttempts = admin.ResultOf(r), admin.EarlierAttempts(r)
	}
	return b
}

// DecodeList decodes the response to a list call.
func DecodeList(data []byte) (onced.ListResult, error) {
	var b listBody
	if err := decodeResponse(data, &b); err != nil {
		return onced.ListResult{}, err
	}
	return b.page()
}

func (b listBody) page() (onced.ListResult, error) {
	if b.NextCursor == nil {
		return onced.ListResult{}, errors.New("the response is not a list of records")
	}
	page := onced.ListResult{NextCursor: *b.NextCursor}
	for _, record := range b.Records {
		r, err := record.record()
		if err != nil {
			return onced.ListResult{}, err
		}
		page.Records = append(page.Records, r)
	}
	return page, nil
}

// reserveResult is the response to a reserve call (spec §5.3).
type reserveResult struct {
	Outcome     string        `json:"outcome"` // reserved, replayed, or lookup
	Replayed    bool          `json:"replayed"`
	Reservation *reservation  `json:",embed"`
	Replay      *replay       `json:",embed"`
	Question    *questionBody `json:"question,omitzero"`
}

type reservation struct {
	Repeated       bool           `json:"repeated"`
	Key            string         `json:"key"`
	Token          token          `json:"token"`
	Owner          string         `json:"owner"`
	Attempt        uint32         `json:"attempt"`
	Lease          duration       `json:"lease"`
	LeaseExpiresAt onced.Instant  `json:"lease_expires_at"`
	Checkpoint     jsontext.Value `json:"checkpoint,omitzero"`
	GapQuietAt     onced.Instant  `json:"gap_quiet_at,omitzero"`
	StepSeed       string         `json:"step_seed,omitzero"`
	Steps          []string       `json:"steps,omitempty"`
	WouldRefuse    onced.Code     `json:"would_refuse,omitzero"`
}

type replay struct {
	Response    *responseBody `json:"response"`
	CompletedAt onced.Instant `json:"completed_at"`
	ExpiresAt   onced.Instant `json:"expires_at,omitzero"`     // not for a step of an unfinished operation
	Attached    int           `json:"attached_bytes,omitzero"` // see BinaryBody
}

// replayResult encodes a replay. It has the owner, so that a caller can compare tags without a read, which needs a majority.
type replayResult struct {
	Outcome  string `json:"outcome"`
	Replayed bool   `json:"replayed"`
	Replay   replay `json:",embed"`
	Owner    string `json:"owner,omitzero"`
}

// endOfJSON precedes an attached body. JSON cannot contain it.
var endOfJSON = []byte{0}

// EncodeReserveResult returns the response to a reserve call.
func EncodeReserveResult(r onced.ReserveResult, form BodyForm) []byte {
	record := r.Record
	if r.Question != nil {
		return encode(reserveResult{Outcome: "lookup", Question: new(newQuestion(*r.Question))})
	}
	if r.Replayed {
		b := replayResult{
			Outcome: "replayed", Replayed: true, Owner: record.Owner,
			Replay: replay{newResponse(record.Response, form), record.CompletedAt, record.ExpiresAt, 0},
		}
		if response := b.Replay.Response; form == BinaryBody && response != nil {
			attached := response.BodyBase64
			response.BodyBase64, b.Replay.Attached = nil, len(attached)
			return slices.Concat(encode(b), endOfJSON, attached)
		}
		return encode(b)
	}
	return encode(reserveResult{Outcome: "reserved", Reservation: &reservation{
		r.Repeated, string(record.Key), token(record.Token), record.Owner, record.Attempt, duration(record.Lease),
		record.LeaseExpiresAt, record.Checkpoint, record.GapQuietAt, r.StepSeed, record.Steps, record.WouldRefuse,
	}})
}

// DecodeReserveResult decodes the response to a reserve call for id. It returns an error unless the
// response is clearly a reservation, a replay, or a question.
func DecodeReserveResult(data []byte, id onced.ID) (onced.ReserveResult, error) {
	var b reserveResult
	data, attached, _ := bytes.Cut(data, endOfJSON)
	if err := decodeResponse(data, &b); err != nil {
		return onced.ReserveResult{}, err
	}
	switch {
	case b.Outcome == "lookup" && b.Question != nil && b.Question.Token != 0:
		return onced.ReserveResult{Question: new(b.Question.question())}, nil
	case b.Outcome == "reserved" && b.Reservation != nil && b.Reservation.Token != 0:
		r := b.Reservation
		return onced.ReserveResult{Repeated: r.Repeated, StepSeed: r.StepSeed, Record: onced.Record{ID: id, State: onced.StateInProgress,
			Token: onced.Token(r.Token), Owner: r.Owner, Attempt: r.Attempt, Lease: time.Duration(r.Lease),
			LeaseExpiresAt: r.LeaseExpiresAt, Checkpoint: r.Checkpoint, GapQuietAt: r.GapQuietAt, Steps: r.Steps, WouldRefuse: r.WouldRefuse}}, nil
	case b.Outcome == "replayed" && b.Replay != nil && b.Replay.Response != nil:
		if len(attached) != b.Replay.Attached {
			return onced.ReserveResult{}, errors.New("the body of the replay is incomplete")
		}
		if len(attached) > 0 {
			b.Replay.Response.BodyBase64 = attached
		}
		response, err := b.Replay.Response.response()
		record := onced.Record{ID: id, State: onced.StateCompleted, Response: response,
			CompletedAt: b.Replay.CompletedAt, ExpiresAt: b.Replay.ExpiresAt}
		if b.Reservation != nil { // Only one embedded struct can have the member "owner".
			record.Owner = b.Reservation.Owner
		}
		return onced.ReserveResult{Replayed: true, Record: record}, err
	}
	return onced.ReserveResult{}, errors.New("the response is neither a reservation nor a replay")
}

type renewResult struct {
	LeaseExpiresAt onced.Instant `json:"lease_expires_at"`
}

// EncodeRenewResult returns the response to a renew call.
func EncodeRenewResult(r onced.Record) []byte { return encode(renewResult{r.LeaseExpiresAt}) }

// DecodeRenewResult returns the end of the new lease.
func DecodeRenewResult(data []byte) (onced.Instant, error) {
	var b renewResult
	if err := decodeResponse(data, &b); err != nil {
		return 0, err
	}
	if b.LeaseExpiresAt == 0 {
		return 0, errors.New("the response has no lease_expires_at")
	}
	return onced.Instant(b.LeaseExpiresAt), nil
}

// EncodeReleaseResult returns the response to a release call. It does not include the record's state,
// because a release can leave the record in place.
func EncodeReleaseResult(key onced.Key) []byte { return encode(map[string]onced.Key{"key": key}) }
