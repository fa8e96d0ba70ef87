package replicas

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
)

// Range is what a node stores in a range of its table.
type Range struct {
	Index uint64 `json:"index"` // the last log entry in the table
	Items []Item `json:"items"`
	End   []byte `json:"end"`   // the first key after the range; nil at the end of the table
	Total int    `json:"total"` // about how many items the whole table has; only in the first range
}

// Item is a record, a guard, or a value.
type Item struct {
	Key      []byte `json:"k"` // in the table
	State    string `json:"s"`
	Checksum uint64 `json:"c"` // of the content, however it is stored
}

// Page is the result for one range. It is the response of GET /v1/cluster/comparison.
type Page struct {
	Nodes       []string     `json:"nodes"`
	LeftOut     []string     `json:"left_out"`
	Compared    int          `json:"compared"`
	Total       int          `json:"total"`
	Differences []Difference `json:"differences"`
	NextCursor  string       `json:"next_cursor,omitempty"`
}

// Difference is a key that differs between the nodes.
type Difference struct {
	Tenant string            `json:"tenant"`
	Scope  string            `json:"scope"`
	Key    string            `json:"key"`
	Holds  map[string]string `json:"holds"` // by node: its state and checksum, or "missing"
}

// Reader returns a range from each node that responds. Their tables must have at least the log entry at index.
type Reader func(index uint64) (map[string]Range, error)

// rounds is how often a key must look the same on each node before it differs.
//
// The nodes read at different entries of the log, so a key that is being written looks different. Each round begins after
// the latest entry of the previous one. With three rounds, each node reads the key both before and after every other
// node. That is enough for a record or a value, which never has the same content twice. A guard can, so there are more rounds.
const rounds = 8

// Compare compares one range. It returns where the next one begins, or nil after the last one. name returns the
// Difference for a key of the table, without Holds.
func Compare(read Reader, index uint64, name func(key []byte) Difference) (page Page, end []byte, _ error) {
	var suspects map[string]map[string]Item // by key and node
	for round := range rounds {
		ranges, err := read(index)
		if err != nil {
			return page, nil, err
		}
		page.Nodes = slices.Sorted(maps.Keys(ranges))
		held := map[string]map[string]Item{}
		for node, r := range ranges {
			index, page.Total = max(index, r.Index), max(page.Total, r.Total)
			if end == nil || (r.End != nil && bytes.Compare(r.End, end) < 0) {
				end = r.End
			}
			for _, item := range r.Items {
				key := string(item.Key)
				if held[key] == nil {
					held[key] = map[string]Item{}
				}
				held[key][node] = item
			}
		}
		maps.DeleteFunc(held, func(key string, _ map[string]Item) bool { return end != nil && key >= string(end) })
		page.Compared = len(held)
		maps.DeleteFunc(held, func(key string, items map[string]Item) bool {
			// A missing item has the checksum 0. The state is no difference, because it also depends on the time.
			differs := func(node string) bool { return items[node].Checksum != items[page.Nodes[0]].Checksum }
			hasChanged := func(node string) bool { return round > 0 && items[node].Checksum != suspects[key][node].Checksum }
			return !slices.ContainsFunc(page.Nodes, differs) || slices.ContainsFunc(page.Nodes, hasChanged)
		})
		if suspects = held; len(suspects) == 0 {
			break
		}
	}
	page.Differences = []Difference{}
	for _, key := range slices.Sorted(maps.Keys(suspects)) {
		d := name([]byte(key))
		d.Holds = map[string]string{}
		for _, node := range page.Nodes {
			d.Holds[node] = "missing"
			if item, ok := suspects[key][node]; ok {
				d.Holds[node] = fmt.Sprintf("%s %08x", item.State, uint32(item.Checksum))
			}
		}
		page.Differences = append(page.Differences, d)
	}
	return page, end, nil
}
