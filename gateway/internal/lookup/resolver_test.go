package lookup

import (
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"

	"github.com/onced/onced"
)

// TestManyUnknownOperations verifies that operations that cannot be settled do not prevent lookups for new ones.
func TestManyUnknownOperations(t *testing.T) {
	r := NewResolver(Deps{})
	for i := range maxUnknown + 1 {
		r.schedule(&unknownOperation{id: onced.ID{Key: onced.Key(strconv.Itoa(i))}})
	}
	own := &unknownOperation{id: onced.ID{Key: "own"}, request: httptest.NewRequest("POST", "/charge", nil)}
	r.schedule(own)
	if r.unknown[own.id] != own || len(r.unknown) != maxUnknown {
		t.Errorf("the resolver has %d operations, expected %d, including the new one", len(r.unknown), maxUnknown)
	}
}

// TestLaterAttempt verifies that an earlier attempt, whose next lookup can be minutes away, does not delay the lookup for a
// later one.
func TestLaterAttempt(t *testing.T) {
	r, id := NewResolver(Deps{}), onced.ID{Key: "k"}
	for _, token := range []onced.Token{5, 7, 6} {
		r.schedule(&unknownOperation{id: id, token: token})
	}
	if got := r.unknown[id].token; got != 7 {
		t.Errorf("the resolver looks up the attempt with the token %d, want 7", got)
	}
}

// TestResolverMemory verifies that the requests in memory are limited, even if most of their size is the query.
func TestResolverMemory(t *testing.T) {
	r, kept := NewResolver(Deps{}), 0
	query := strings.Repeat("x", 60<<10)
	for i := range 2000 {
		request := httptest.NewRequest("POST", "/charge?"+query, nil)
		r.schedule(&unknownOperation{id: onced.ID{Key: onced.Key(strconv.Itoa(i))}, request: request})
	}
	for _, u := range r.unknown {
		if u.request != nil {
			kept += len(u.request.URL.RawQuery)
		}
	}
	if kept == 0 || kept > maxResolverHeaders {
		t.Errorf("the resolver keeps %d bytes, expected at most %d", kept, maxResolverHeaders)
	}
}

// TestFullResolverKeepsHeaders verifies that a full resolver first drops the operations without a client's headers.
func TestFullResolverKeepsHeaders(t *testing.T) {
	r, found := NewResolver(Deps{}), onced.ID{Key: "found"}
	r.schedule(&unknownOperation{id: found})
	for i := range maxUnknown {
		r.schedule(&unknownOperation{id: onced.ID{Key: onced.Key(strconv.Itoa(i))}, request: httptest.NewRequest("POST", "/", nil)})
	}
	if r.unknown[found] != nil || len(r.unknown) != maxUnknown {
		t.Errorf("got %d operations, including %v; want only the %d with headers", len(r.unknown), r.unknown[found], maxUnknown)
	}
}
