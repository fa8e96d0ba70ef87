package gateway

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
)

// respondToLookups lets respond handle the lookups for which it returns true, and the ledger all other requests.
func (s *gapTest) respondToLookups(respond func(w http.ResponseWriter, key string) bool) {
	s.intercept.Store(new(func(w http.ResponseWriter, r *http.Request) bool {
		key := r.URL.Query().Get("key")
		if r.Method == http.MethodGet && (r.Header.Get(onced.KeyHeader) != key || r.Header.Get("X-Account") != "a") {
			s.Errorf("the lookup for %q has the headers %v", key, r.Header)
		}
		return r.Method == http.MethodGet && respond(w, key)
	}))
}

// TestLookupThatFindsAnyKey verifies that a page for unknown paths never completes a charge that did not happen, neither
// for a duplicate, nor in the background, nor during a gap.
func TestLookupThatFindsAnyKey(t *testing.T) {
	for _, inGap := range []bool{false, true} {
		runGapTest(t, true, func(s *gapTest) {
			s.respondToLookups(func(w http.ResponseWriter, _ string) bool {
				io.WriteString(w, "<!doctype html><title>Shop</title>")
				return true
			})
			if inGap {
				s.openQuietGap()
				s.expect("a", "503 same_key", 0)
			} else {
				s.ledger.fail = func(_, _ string, n int) string { return map[int]string{1: "before"}[n] }
				s.expect("a", "504 same_key", 0)
				s.expect("a", "409 same_key", 0)
				time.Sleep(time.Minute)
				s.expectRecord("a", onced.StateUnknown)
			}
			s.expectProbe(ProbeFailed)
			if !strings.Contains(s.log.String(), "check the path and the query in lookup") {
				s.Errorf("the log does not name the fix:\n%s", s.log)
			}
			s.intercept.Store(nil)
			s.expect("a", "201", 1)
		})
	}
}

// TestResponsesToDecoys verifies which responses to a decoy let a lookup complete a record. The key is short, so there is
// a second decoy of its length if the service rejects the first.
func TestResponsesToDecoys(t *testing.T) {
	status := func(code int) func(http.ResponseWriter) { return func(w http.ResponseWriter) { w.WriteHeader(code) } }
	outcome := func(text string) func(http.ResponseWriter) {
		return func(w http.ResponseWriter) { w.Header().Set("Onced-Outcome", text) }
	}
	for name, c := range map[string]struct {
		long, short func(http.ResponseWriter) // nil means the same as long
		trusted     bool
	}{
		"plain 404":             {status(404), nil, true},
		"400":                   {status(400), nil, true},
		"403":                   {status(403), nil, true},
		"204":                   {status(204), nil, true},
		"empty list":            {func(w http.ResponseWriter) { io.WriteString(w, "[]") }, nil, true},
		"200, not executed":     {outcome("not-executed"), nil, true},
		"all short keys exist":  {status(404), status(200), true},
		"long keys overflow":    {status(500), status(404), true},
		"any valid key":         {status(400), status(200), false},
		"any long key":          {status(200), status(404), false},
		"200, unknown":          {outcome("unknown"), nil, false},
		"redirect":              {status(302), nil, false},
		"401":                   {status(401), nil, false},
		"429":                   {status(429), nil, false},
		"500":                   {status(500), nil, false},
		"the connection breaks": {func(http.ResponseWriter) { panic(http.ErrAbortHandler) }, nil, false},
	} {
		t.Run(name, func(t *testing.T) {
			runGapTest(t, true, func(s *gapTest) {
				s.ledger.fail = func(string, string, int) string { return "after" }
				s.respondToLookups(func(w http.ResponseWriter, key string) bool {
					if len(key) == 1 && key != "k" && c.short != nil {
						c.short(w)
					} else if key != "k" {
						c.long(w)
					}
					return key != "k"
				})
				s.expect("a", "504 same_key", 1)
				s.expect("a", map[bool]string{true: "200", false: "409 same_key"}[c.trusted], 1)
			})
		})
	}
}
