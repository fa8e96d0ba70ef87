package gateway

import "github.com/onced/onced"

// marked adds the line that tells guards whether the operation had an effect.
func (o *operation) marked(r *onced.Response, mark string) *onced.Response {
	if mark != "" && o.reservation.Request.Subject != nil {
		r.Headers = append(r.Headers, onced.Header{Name: onced.OutcomeHeader, Value: mark})
	}
	return r
}
