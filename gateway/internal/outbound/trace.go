package outbound

import (
	"net/http"

	"github.com/onced/onced/internal/tracehook"
)

// Trace traces a request to the upstream. The zero value does nothing.
type Trace struct {
	done   func(status int)
	Status int // 0 until there is a response
}

// StartTrace adds the trace in the context of out, if there is one, to its headers.
func StartTrace(out *http.Request, lookup bool) Trace {
	trace := tracehook.From(out.Context())
	if trace == nil {
		return Trace{}
	}
	return Trace{done: trace.CallUpstream(out.Header, lookup)}
}

// End ends the trace.
func (t *Trace) End() {
	if t.done != nil {
		t.done(t.Status)
	}
}
