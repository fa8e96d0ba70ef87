package stored

import (
	"encoding/json/jsontext"
	"slices"
	"strings"

	"github.com/onced/onced"
)

// This file recognizes the stored keys of an ID that an operator knows, such as evt_1.
//
// In every scope, the key can be the ID itself. In a scope that names the sources of its keys, such as body:/id, the key
// can also be derived from the ID (see DerivedKey). The ID can be any one part of such a key, or all of its parts
// with a space between them. Only the latter finds a key of several parts that is stored as a digest.

const (
	hashedScopePrefix = "route " // of a scope that is too long, so that its sources are not known
	maxHashedParts    = 4        // the most parts that are tried in such a scope
	maxCandidates     = 4096     // limits the keys that are derived from an ID with many spaces
)

// IDMatcher recognizes the keys of one ID. It is not safe for concurrent use.
type IDMatcher struct {
	id          string
	candidates  map[shape][]onced.Key // sorted
	hashedScope string
}

// NewIDMatcher returns an IDMatcher for an ID.
func NewIDMatcher(id string) *IDMatcher {
	return &IDMatcher{id: id, candidates: map[shape][]onced.Key{}}
}

// shape describes the keys of a scope. The zero value stands for keys that clients send.
type shape struct {
	minParts, maxParts int
	plain              bool // the keys are those of stored.PlainID
}

func shapeOf(scope string) shape {
	if strings.HasPrefix(scope, hashedScopePrefix) {
		return shape{minParts: 1, maxParts: maxHashedParts}
	}
	var s shape
	for word := range strings.SplitSeq(scope, " ") {
		switch kind, _, ok := strings.Cut(word, ":"); kind {
		case "header", "body", "path", "query", "form", "key": // the middleware has key:function
			if ok {
				s = shape{s.minParts + 1, s.maxParts + 1, s.minParts == 0 && kind != "body"}
			}
		}
	}
	return s
}

// NamesSource reports whether a gateway takes the keys of a scope from the parts of a request that the scope names.
func NamesSource(scope string) bool { return shapeOf(scope) != shape{} }

// Matches reports whether a key belongs to the ID.
func (m *IDMatcher) Matches(id onced.ID) bool {
	next, ok := m.Next(id)
	return ok && next == id.Key
}

// Next returns id.Key if it belongs to the ID. Otherwise, it returns a larger key such that none in between does, or false
// if no larger key of the scope does. A search therefore skips most of a table.
func (m *IDMatcher) Next(id onced.ID) (onced.Key, bool) {
	s := shapeOf(id.Scope)
	candidates := m.candidatesFor(s)
	i, _ := slices.BinarySearch(candidates, id.Key)
	next := candidates[i:min(i+1, len(candidates))]
	if s.maxParts > 1 {
		if strings.HasPrefix(string(id.Key), DigestPrefix) {
			m.hashedScope = id.Scope
		} else if id.Key < DigestPrefix {
			next = append(m.nextByPart(id.Key), next...)
		}
	}
	if len(next) == 0 {
		return "", false
	}
	return slices.Min(next), true
}

// HashedScope returns a scope in which Next has seen a digest that can have several parts, or "".
func (m *IDMatcher) HashedScope() string { return m.hashedScope }

// nextByPart returns the keys from key on at which one part can be the ID. All derived keys of a scope have the same number
// of parts, so those that differ only in the last one are adjacent.
func (m *IDMatcher) nextByPart(key onced.Key) []onced.Key {
	texts, ok := DerivedTexts(key)
	if !ok {
		return []onced.Key{key + " "} // the smallest larger key
	}
	forms := textsOf(m.id)
	if slices.ContainsFunc(texts, func(text string) bool { return slices.Contains(forms, text) }) {
		return []onced.Key{key}
	}
	start := key[:len(key)-len(EncodeParts(texts[len(texts)-1]))]
	next := []onced.Key{min(start+"\x7f", DigestPrefix)} // after all keys with this start
	for _, form := range forms {
		if candidate := start + EncodeParts(form); candidate > key {
			next = append(next, candidate)
		}
	}
	return next
}

// textsOf returns the texts that a value can have in a derived key: itself, and a JSON string.
func textsOf(value string) []string {
	quoted, _ := jsontext.AppendQuote(nil, value) // No key is derived from invalid Unicode in JSON.
	return []string{value, string(quoted)}
}

// KeysOfID returns the keys that consist of a whole ID in any scope. It splits an ID at no more than a few spaces.
func KeysOfID(id string) []onced.Key {
	s := shape{minParts: 1, maxParts: 1}
	if strings.Count(id, " ") < maxHashedParts {
		s.maxParts = maxHashedParts
	}
	keys := append(NewIDMatcher(id).candidatesFor(s), PlainID(id))
	slices.Sort(keys)
	return slices.Compact(keys)
}

// candidatesFor returns the keys that consist of the whole ID.
func (m *IDMatcher) candidatesFor(s shape) []onced.Key {
	keys, ok := m.candidates[s]
	if ok {
		return keys
	}
	for parts := max(s.minParts, 1); parts <= s.maxParts; parts++ {
		keys = appendSplits(keys, nil, m.id, parts)
	}
	if s.plain {
		keys = []onced.Key{PlainID(m.id)}
	}
	keys = append(keys, onced.Key(m.id))
	slices.Sort(keys)
	m.candidates[s] = keys
	return keys
}

// appendSplits appends the keys that begin with texts, for each way to split rest at spaces into a number of parts.
func appendSplits(keys []onced.Key, texts []string, rest string, parts int) []onced.Key {
	if parts == 1 {
		for _, text := range textsOf(rest) {
			keys = append(keys, DerivedKey(append(texts, text)...))
		}
		return keys
	}
	spaces := strings.Count(rest, " ")
	for i := 0; spaces >= parts-1 && len(keys) < maxCandidates; i++ {
		if rest[i] == ' ' {
			spaces--
			for _, text := range textsOf(rest[:i]) {
				keys = appendSplits(keys, append(texts, text), rest[i+1:], parts-1)
			}
		}
	}
	return keys
}
