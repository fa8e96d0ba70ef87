package outbound

import (
	"encoding/json"
	"log/slog"
	"net/http"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/contract"
	"github.com/onced/onced/gateway/upstream"
	"github.com/onced/onced/internal/coding"
)

// MayBeTruncated reports whether the body of a response that has been read to its end may be incomplete. A
// body without a marked end must be one complete JSON value, or be empty in a response that announces no
// content.
func MayBeTruncated(log *slog.Logger, resp *http.Response, body []byte) bool {
	if upstream.HasMarkedEnd(resp) || len(body) == 0 && resp.Header["Content-Type"] == nil ||
		coding.IsJSON(resp.Header) && isCompleteJSON(strings.Join(resp.Header["Content-Encoding"], ","), body) {
		return false
	}
	log.Warn("gateway: the upstream's response has no length and may be truncated; its body is not stored", "status", resp.StatusCode)
	return true
}

// isCompleteJSON reports whether a body is a complete JSON value. A number does not count, because it could
// be the start of a longer one.
func isCompleteJSON(codings string, body []byte) bool {
	plain, err := coding.Decode(codings, body, contract.MaxEdited)
	if err != nil || !json.Valid(plain) {
		return false
	}
	last := plain[len(plain)-1]
	return last < '0' || last > '9'
}

// Marked adds a mark, which can be "", to a response that is about to be stored.
//
// The mark says what the cluster cannot tell from the status: whether the operation had an effect (spec §3.16).
// That decides whether a guard counts the record, and whether the request is remembered (spec §3.21).
// Replays do not contain it, because ClientHeader removes it.
func Marked(r *onced.Response, mark string) *onced.Response {
	if mark != "" {
		r.Headers = append(r.Headers, onced.Header{Name: onced.OutcomeHeader, Value: mark})
	}
	return r
}
