package replicas

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
)

// history is the table after each entry of a log, in which a few hot keys are written and deleted all the time.
type history struct {
	random *rand.Rand
	tables []map[string]uint64
}

func (h *history) at(index uint64) map[string]uint64 {
	for uint64(len(h.tables)) <= index {
		table := maps.Clone(h.tables[len(h.tables)-1])
		if key := fmt.Sprintf("k%02d", 10*h.random.IntN(5)); table[key] != 0 && h.random.IntN(2) == 0 {
			delete(table, key)
		} else {
			table[key] = uint64(1000 + len(h.tables))
		}
		h.tables = append(h.tables, table)
	}
	return h.tables[index]
}

// TestCompareUnderLoad lets each node read at its own entry, and end its ranges at its own keys. The result must be exactly
// the damage, also if the intact n3 stops responding.
func TestCompareUnderLoad(t *testing.T) {
	for seed := range uint64(300) {
		random := rand.New(rand.NewPCG(seed, 0))
		h := &history{random, []map[string]uint64{{}}}
		for i := range 50 {
			h.tables[0][fmt.Sprintf("k%02d", i)] = 1
		}
		var from []byte
		reads, lastReadOfThird := 0, random.IntN(60)
		read := func(index uint64) (map[string]Range, error) {
			ranges := map[string]Range{}
			for _, node := range []string{"n1", "n2", "n3"} {
				r, limit := Range{Index: index + random.Uint64N(6)}, 8+random.IntN(8)
				table := maps.Clone(h.at(r.Index))
				if node == "n2" {
					delete(table, "k07")
					table["k23"], table["k99"] = 2, 1
				}
				for _, key := range slices.Sorted(maps.Keys(table)) {
					if key >= string(from) && len(r.Items) == limit {
						r.End = []byte(key)
						break
					} else if key >= string(from) {
						r.Items = append(r.Items, Item{[]byte(key), fmt.Sprint("at-", r.Index), table[key]})
					}
				}
				ranges[node] = r
			}
			if reads++; reads > lastReadOfThird {
				delete(ranges, "n3")
			}
			return ranges, nil
		}
		var got []string
		for ok := true; ok; ok = from != nil {
			page, end, err := Compare(read, uint64(len(h.tables)), func(key []byte) Difference { return Difference{Key: string(key)} })
			if err != nil {
				t.Fatal(err)
			}
			for _, d := range page.Differences {
				got = append(got, fmt.Sprint(d.Key, " ", d.Holds["n1"] == "missing", " ", d.Holds["n2"] == "missing"))
			}
			from = end
		}
		if want := []string{"k07 false true", "k23 false false", "k99 true false"}; !slices.Equal(got, want) {
			t.Fatalf("seed %d: got %q, want %q", seed, got, want)
		}
	}
}
