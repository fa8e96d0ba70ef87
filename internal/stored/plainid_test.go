package stored

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/onced/onced"
)

// search walks through the sorted keys of a scope as the table does. It returns the matches and the number of keys read.
func search(t *testing.T, m *IDMatcher, scope string, keys []onced.Key) (found []onced.Key, reads int) {
	t.Helper()
	for i := 0; i < len(keys); reads++ {
		switch next, ok := m.Next(onced.ID{Scope: scope, Key: keys[i]}); {
		case !ok:
			return found, reads + 1
		case next < keys[i]:
			t.Fatalf("the search goes back from %q to %q", keys[i], next)
		case next == keys[i]:
			found = append(found, next)
			i++
		default:
			i, _ = slices.BinarySearch(keys, next)
		}
	}
	return found, reads
}

// TestSearchFindsExactlyTheKeysOfAnID compares searches with the values that random keys were derived from.
func TestSearchFindsExactlyTheKeysOfAnID(t *testing.T) {
	values := []string{"1", "7", "17", "a", "ab", "1:a", "a,b", "a b", "é", `a"`, "~", "evt_123456", strings.Repeat("x", 100)}
	for seed := range uint64(200) {
		rng := rand.New(rand.NewPCG(seed, 1))
		parts := 1 + rng.IntN(3)
		scope := []string{"POST /hook" + strings.Repeat(" body:/id", parts), "route abc"}[rng.IntN(2)]
		table, ids := map[onced.Key][]string{}, slices.Clone(values)
		for range 60 {
			var plain, texts []string
			for range parts {
				value := values[rng.IntN(len(values))]
				plain, texts = append(plain, value), append(texts, []string{value, strconv.Quote(value)}[rng.IntN(2)])
			}
			table[DerivedKey(texts...)], ids = plain, append(ids, strings.Join(plain, " "))
		}
		keys := slices.Sorted(maps.Keys(table))
		for _, id := range ids[:30] {
			var want []onced.Key
			hidden := false
			for _, key := range keys {
				digest := strings.HasPrefix(string(key), "sha256:")
				if string(key) == id || strings.Join(table[key], " ") == id || slices.Contains(table[key], id) && !digest {
					want = append(want, key)
				} else if slices.Contains(table[key], id) {
					hidden = true
				}
			}
			m := NewIDMatcher(id)
			if got, _ := search(t, m, scope, keys); !slices.Equal(got, want) || hidden && m.HashedScope() != scope {
				t.Fatalf("seed %d, ID %q: got %q and the hashed scope %q, want %q", seed, id, got, m.HashedScope(), want)
			}
		}
	}
}

func TestSearchSkipsMostKeys(t *testing.T) {
	for scope, key := range map[string]func(id string) onced.Key{
		"":                     func(id string) onced.Key { return onced.Key(id) },
		"form:key":             func(id string) onced.Key { return onced.Key(id) },
		"body:/id":             func(id string) onced.Key { return DerivedKey(strconv.Quote(id)) },
		"header:Hook body:/id": func(id string) onced.Key { return DerivedKey(id[len(id)-1:], id) },
	} {
		var keys []onced.Key
		for i := range 10_000 {
			keys = append(keys, key(fmt.Sprint("evt_", i)))
		}
		slices.Sort(keys)
		if found, reads := search(t, NewIDMatcher("evt_5555"), scope, keys); len(found) != 1 || reads > 40 {
			t.Errorf("scope %q: found %q after %d reads", scope, found, reads)
		}
	}
}

// TestKeysOfClientsAreNotDerived verifies that a key that only looks derived belongs to no other ID.
func TestKeysOfClientsAreNotDerived(t *testing.T) {
	for _, scope := range []string{"", "POST /body:/id"} {
		if NewIDMatcher("7").Matches(onced.ID{Scope: scope, Key: "1:7"}) {
			t.Errorf("the key 1:7 in the scope %q matches", scope)
		}
	}
}

func TestIDWithManySpaces(t *testing.T) {
	m := NewIDMatcher(strings.Repeat(" ", 200))
	if n := len(m.candidatesFor(shapeOf(strings.Repeat(" form:a", 30)))); n > maxCandidates+2 {
		t.Errorf("%d candidates", n)
	}
}

func TestEncodedKeysOfOnePart(t *testing.T) {
	for _, scope := range []string{"form:key", "key:function", "shop key:function"} {
		if !NewIDMatcher("café 7").Matches(onced.ID{Scope: scope, Key: PlainID("café 7")}) {
			t.Errorf("the scope %q hides the ID", scope)
		}
	}
}
