package wire

import (
	"cmp"
	"net/http"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/onced/onced"
)

// ProblemType is the media type of errors (RFC 9457).
const ProblemType = "application/problem+json"

// ProblemPath is the path below which a node explains its error codes.
const ProblemPath = "/problems/"

type problemBody struct {
	Type           string      `json:"type"`
	Title          string      `json:"title"`
	Status         int         `json:"status"`
	Detail         string      `json:"detail"`
	Code           string      `json:"code"`
	Retry          string      `json:"retry"`
	RetryAfter     int         `json:"retry_after,omitzero"`
	Refused        string      `json:"refused,omitzero"`
	OriginalStatus int         `json:"original_status,omitzero"`
	Record         *recordBody `json:"record,omitzero"`
	Cluster        *Identity   `json:"cluster,omitzero"`
}

// ProblemForm changes how a problem is encoded. Fields that are zero have no effect.
type ProblemForm struct {
	Path           string // replaces ProblemPath
	Status         int    // replaces the status of the code
	Code           string // replaces the code
	OriginalStatus int    // the status of a response that was not kept

	Cluster *Identity // of a node that refuses a call for another cluster
}

// lastRefusal saves an overloaded process from encoding the same refusal again and again.
var lastRefusal atomic.Pointer[encodedProblem]

type encodedProblem struct {
	body problemBody
	json string
}

// EncodeProblem returns a problem as JSON.
func EncodeProblem(p *onced.Problem, form ProblemForm) []byte {
	info := p.Code.Info()
	b := problemBody{
		Type:           cmp.Or(form.Path, ProblemPath) + string(info.Code),
		Title:          info.Title,
		Status:         cmp.Or(form.Status, info.Status),
		Detail:         p.Detail,
		Code:           cmp.Or(form.Code, string(info.Code)),
		Retry:          string(p.Advice()),
		RetryAfter:     p.RetryAfterSeconds(),
		Refused:        p.Refused,
		OriginalStatus: form.OriginalStatus,
		Cluster:        form.Cluster,
	}
	if p.Record != nil {
		record := *p.Record
		record.Response = nil
		b.Record = newRecord(record)
	}
	if p.Refused == "" {
		return encode(b)
	}
	last := lastRefusal.Load()
	if last == nil || last.body != b {
		last = &encodedProblem{b, string(encode(b))}
		lastRefusal.Store(last)
	}
	return []byte(last.json)
}

// DecodeProblem decodes an error response. Anything that is not a problem with a known code, such as a
// proxy's error page, becomes CodeUnavailable, because it does not say whether the call took effect.
func DecodeProblem(data []byte, status int) *onced.Problem {
	var b problemBody
	if err := decodeResponse(data, &b); err != nil {
		return onced.Problemf(onced.CodeUnavailable, "status %d without a valid error: %v", status, err)
	}
	p := &onced.Problem{Code: onced.Code(b.Code), Detail: b.Detail, Refused: b.Refused}
	if p.Code.Info().Code != p.Code {
		return onced.Problemf(onced.CodeUnavailable, "status %d with the unknown code %.60q: %s", status, b.Code, b.Detail)
	}
	if advice := onced.Advice(b.Retry); advice != p.Advice() {
		p.Retry = advice
	}
	p.RetryAfter = time.Duration(min(max(b.RetryAfter, 0), int(onced.MaxRetention/time.Second))) * time.Second
	if b.Record != nil {
		if record, err := b.Record.record(); err == nil {
			p.Record = &record
		}
	}
	return p
}

// WriteProblem sends a problem as the response, with the given status or, if it is 0, with that of the
// problem's code.
func WriteProblem(w http.ResponseWriter, p *onced.Problem, status int) {
	status = cmp.Or(status, p.Code.Info().Status)
	writeProblem(w, p, status, EncodeProblem(p, ProblemForm{Status: status}))
}

func writeProblem(w http.ResponseWriter, p *onced.Problem, status int, body []byte) {
	h := w.Header()
	h.Set("Content-Type", ProblemType)
	h.Set("Cache-Control", "no-store")
	h.Set("Content-Length", strconv.Itoa(len(body)))
	if seconds := p.RetryAfterSeconds(); seconds > 0 {
		h.Set("Retry-After", strconv.Itoa(seconds))
	}
	w.WriteHeader(status)
	_, _ = w.Write(body) // an error means that the client is gone
}
