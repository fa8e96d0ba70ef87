package protect

import (
	"strings"

	"github.com/onced/onced"
)

// Omitted returns what proves that an operation ran, without any content: its status, and its mark for guards.
func Omitted(r *onced.Response) *onced.Response {
	omitted := &onced.Response{Status: r.Status, BodyOmitted: true}
	if mark, ok := r.Mark(); ok {
		omitted.Headers = []onced.Header{mark}
	}
	return omitted
}

// BareRedirect is Omitted for a redirect that asks the client to repeat its request at another URL. It keeps that URL.
// Without it, a retry would get response_not_kept, which means "done", for an operation that may never have started.
func BareRedirect(r *onced.Response) *onced.Response {
	bare := Omitted(r)
	bare.BodyOmitted = false
	for _, h := range r.Headers {
		if strings.EqualFold(h.Name, "Location") {
			bare.Headers = append(bare.Headers, h)
		}
	}
	return bare
}
