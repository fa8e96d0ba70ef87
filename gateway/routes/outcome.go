package routes

import (
	"fmt"
	"net/http"
	"slices"
	"strconv"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/protect"
)

// statusSet contains status codes, such as 201, and classes, such as 2 for 2xx.
type statusSet map[int]bool

// parseStatus parses "201" as 201 and "2xx" as 2.
func parseStatus(text string) (int, error) {
	if len(text) == 3 && text[1:] == "xx" && text[0] >= '2' && text[0] <= '5' {
		return int(text[0] - '0'), nil
	}
	if code, err := strconv.Atoi(text); err == nil && len(text) == 3 && code >= 200 && code <= 599 {
		return code, nil
	}
	return 0, fmt.Errorf("invalid status %q: expected a code from 200 to 599, or 2xx, 3xx, 4xx, or 5xx", text)
}

// parseStatuses parses a list of statuses, or def if list is nil.
func parseStatuses(list, def []string) (statusSet, error) {
	if list == nil {
		list = def
	}
	s := statusSet{}
	for i, text := range list {
		status, err := parseStatus(text)
		if err != nil {
			return nil, elementErr(i, err)
		}
		s[status] = true
	}
	return s, nil
}

// has reports whether the set contains a status, by its code or its class.
func (s statusSet) has(status int) bool { return s[status] || s.hasClass(status) }

// hasClass reports whether the set contains the class of a status. The class 4xx does not include 408, because
// servers and proxies send it while the service may still be working. A route must name 408 explicitly.
func (s statusSet) hasClass(status int) bool {
	return s[status/100] && status != http.StatusRequestTimeout
}

// checkRelease returns an error if the release option contradicts the store option, or contains a success. A
// redirect is a success, except for a sender of events.
func (p *Policy) checkRelease() error {
	firstFailure, failures := 400, "4xx and 5xx"
	if p.Contract.Acknowledges {
		firstFailure, failures = 300, "3xx, 4xx, and 5xx"
	}
	for status := range 600 {
		if p.release[status] && p.store[status] {
			text := strconv.Itoa(status)
			if status < 10 {
				text += "xx"
			}
			return fmt.Errorf("%s is also in store; note that an option that is not set has its default", text)
		}
		if status >= 200 && status < firstFailure && p.release.has(status) {
			return fmt.Errorf("%d means success, so the next retry would run the operation again: expected only %s", status, failures)
		}
	}
	return nil
}

// Outcome returns what a response says about the operation, and whether the response is stored if it was
// executed. The outcome that the upstream reports overrides the status (docs/gateway.md#outcomes).
func (p *Policy) Outcome(status int, h http.Header) (outcome protect.Outcome, store bool) {
	outcome, reported := protect.ReportedOutcome(h)
	if !reported || status < 200 || status > 599 {
		return p.statusOutcome(status)
	}
	return outcome, outcome == protect.Executed && !p.neverStored.has(status)
}

// statusOutcome is Outcome for a response that reports none (docs/gateway.md). In the store and release options, a
// code takes precedence over a class.
func (p *Policy) statusOutcome(status int) (outcome protect.Outcome, store bool) {
	switch {
	case status < 200 || status > 599: // not a valid response
		return protect.Unknown, false
	case p.store[status]:
		return protect.Executed, true
	case p.Contract.Acknowledges && !p.store.has(status) && !p.release.has(status): // an error or a redirect can follow the work
		return protect.Unknown, false
	case p.release[status], protect.IsRedirect(status): // a redirect asks the client to repeat the request elsewhere
		return protect.NotExecuted, false
	case p.store.hasClass(status):
		return protect.Executed, true
	case p.release.hasClass(status):
		return protect.NotExecuted, false
	case status >= 500 || status == http.StatusRequestTimeout:
		return protect.Unknown, false
	case status >= 400:
		return protect.NotExecuted, false
	}
	return protect.Executed, false
}

// StoresClass reports whether the route stores the responses of a status's class.
func (p *Policy) StoresClass(status int) bool { return p.store.hasClass(status) }

// AsksToRepeat reports whether the response in a record asks the client to repeat its request at another URL. If the
// route stores the status of a redirect, the redirect is the result of the operation, and AsksToRepeat returns false.
func (s *Settings) AsksToRepeat(rec onced.Record) bool {
	return rec.Response != nil && protect.IsRedirect(rec.Response.Status) &&
		!slices.ContainsFunc(s.Policies, func(p *Policy) bool { return p.Match == rec.Route && p.store[rec.Response.Status] })
}
