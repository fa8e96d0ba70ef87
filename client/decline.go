package client

import (
	"log/slog"
	"net/http"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/protect"
)

var declinedMark = onced.Header{Name: onced.OutcomeHeader, Value: onced.OutcomeDeclined}

// markingDeclines returns an encoder like encode that marks the results for which declined is true. declined can be nil.
func markingDeclines[T any](encode func(T) (*onced.Response, error), declined func(T) bool, log *slog.Logger) func(T) (*onced.Response, error) {
	if declined == nil {
		return encode
	}
	return func(result T) (*onced.Response, error) {
		response, err := encode(result)
		if response != nil && isDeclined(result, declined, log) {
			response.Headers = append(response.Headers, declinedMark)
		}
		return response, err
	}
}

// isDeclined calls declined. After a panic, the result must still be stored, and counts as a success.
func isDeclined[T any](result T, declined func(T) bool, log *slog.Logger) bool {
	defer func() {
		if cause := recover(); cause != nil {
			log.Error("client: Declined panicked, so the result is stored as not declined", "cause", cause)
		}
	}()
	return declined(result)
}

// declinesByStatus reports whether a guard counts an unmarked response as one without an effect.
func declinesByStatus(status int) bool { return (&onced.Response{Status: status}).Declines() }

// correctsStatus reports whether a guard would misjudge a response without its mark. A redirect that repeats the request
// needs none.
func correctsStatus(mark string, status int) bool {
	return mark != "" && (mark == onced.OutcomeDeclined) != declinesByStatus(status) && !protect.IsRedirect(status)
}

// passMark keeps the mark of a response that a guard in front of the service would otherwise misjudge.
func passMark(h http.Header, status int, mark string) {
	if correctsStatus(mark, status) {
		h.Set(onced.OutcomeHeader, mark)
	}
}
