package gateway

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"runtime/debug"
	"strconv"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/outbound"
)

// preference contains the supported preferences of a Prefer header (RFC 7240).
type preference struct {
	async bool
	wait  time.Duration // how long to wait for the operation before sending 202
}

// preference returns the preferences that apply to the request. A sender of events has none, because it would take
// the 202 for proof that its event was processed. With omit_response or without a key, a client that has received 202 could
// never fetch its response.
func (o *operation) preference() preference {
	if o.policy.Contract.Acknowledges || o.policy.OmitsResponse || o.isKeyless() {
		return preference{}
	}
	return parsePrefer(o.req.Header)
}

// parsePrefer parses the Prefer headers. The first occurrence of a preference counts, and invalid ones are
// ignored.
func parsePrefer(h http.Header) preference {
	var p preference
	seen := map[string]bool{}
	for _, item := range outbound.Preferences(h) {
		name, value := outbound.ParsePreference(item)
		if name == "respond-async" {
			p.async = true
		}
		if seconds, err := strconv.ParseUint(value, 10, 31); name == "wait" && !seen[name] && err == nil {
			p.wait = min(time.Duration(seconds)*time.Second, onced.MaxWait)
		}
		seen[name] = true
	}
	if !p.async {
		return preference{}
	}
	return p
}

// start runs a reserved operation. If the client prefers an asynchronous response, it receives 202 while
// the operation continues. If too many such operations are running, start ignores the preference.
func (o *operation) start() {
	if (o.policy.OmitsResponse || o.isKeyless()) && parsePrefer(o.req.Header).async {
		o.dropAsync()
	}
	if o.prefer.async {
		select {
		case o.g.async <- struct{}{}:
			o.runAsync()
			return
		default:
		}
	}
	o.run()
}

// dropAsync applies outbound.WithoutAsync to a copy of the request.
func (o *operation) dropAsync() {
	o.req = o.req.WithContext(o.req.Context())
	o.req.Header = outbound.WithoutAsync(o.req.Header)
}

// runAsync runs the operation in a goroutine. It sends 202 unless the operation ends within the time that
// the client is willing to wait.
func (o *operation) runAsync() {
	o.async = true
	o.dropAsync()
	if o.prefer.wait == 0 {
		o.accept(true)
	}
	o.g.running.add()
	ended := make(chan any, 1) // receives the panic with which the operation ended, or nil
	go func() {
		defer o.g.running.done()
		defer func() { <-o.g.async }()
		defer o.release()
		defer func() { ended <- o.logPanic(recover()) }()
		o.run()
	}()
	if o.prefer.wait == 0 {
		return
	}
	var p any
	select {
	case p = <-ended:
	case <-time.After(o.prefer.wait):
		if o.accept(true) {
			return
		}
		p = <-ended // the operation's own response has started
	}
	if p != nil {
		panic(p)
	}
}

// logPanic logs the result of recover outside a handler, and returns the value with which a handler would have to panic, or nil.
func (o *operation) logPanic(p any) any {
	if p == nil || p == http.ErrAbortHandler {
		return p
	}
	o.log.Error("gateway: an operation ended in a panic", "panic", p, "stack", string(debug.Stack()))
	return http.ErrAbortHandler
}

// accept sends 202 with the location of the operation's status. It returns false if another response has
// started. first is false for a duplicate.
func (o *operation) accept(first bool) bool {
	applied := "respond-async"
	if o.prefer.wait > 0 {
		applied += fmt.Sprintf(", wait=%d", o.prefer.wait/time.Second)
	}
	h := http.Header{
		"Content-Type": {"application/json"}, "Cache-Control": {"no-store"}, "Location": {o.statusLocation()},
		"Preference-Applied": {applied}, "Retry-After": {"1"},
	}
	o.client.addCORS(h)
	exposeHeaders(h, "Location, Preference-Applied, Retry-After")
	outcome := InProgress
	if first {
		outcome = Accepted
		o.client.mark(http.StatusAccepted, h, false, 0)
	}
	if !o.client.detach(http.StatusAccepted, h, o.acceptedBody()) {
		return false
	}
	o.g.Observe(Event{
		Request: o.req, Key: o.id.Key, Route: o.policy.Match, Outcome: outcome, Status: http.StatusAccepted, Duration: time.Since(o.started),
	})
	return true
}

// acceptedBody returns the body of a 202 for a running operation.
func (o *operation) acceptedBody() []byte {
	body, _ := json.Marshal(struct { // cannot fail
		Key      string `json:"key"`
		Scope    string `json:"scope"`
		State    string `json:"state"`
		Location string `json:"location"`
	}{string(o.id.Key), o.id.Scope, onced.StateInProgress.String(), o.statusLocation()})
	return append(body, '\n')
}

// statusLocation returns the path for the status of the operation, which works at every gateway. It
// contains the contract if a gateway could not determine it from the scope.
func (o *operation) statusLocation() string {
	key := url.PathEscape(string(o.id.Key))
	if key == "." || key == ".." { // clients would remove these segments
		key = "%2E" + key[1:]
	}
	query := url.Values{}
	if o.id.Scope != "" {
		query.Set("scope", o.id.Scope)
	}
	if o.cfg.StatusPolicy("", o.id.Scope).Contract != o.policy.Contract {
		query.Set("contract", o.policy.Contract.Name)
	}
	if len(query) == 0 {
		return statusPath + key
	}
	return statusPath + key + "?" + query.Encode()
}
