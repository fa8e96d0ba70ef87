package fingerprint

import (
	"sort"
	"strings"
)

// writeQuery writes the query parameters, sorted by name. Parameters of the same name keep their order.
//
// Names are compared after decoding and in lower case, because some upstreams treat such names as the
// same. Parameters are written as they were sent, because upstreams disagree on whether, for example,
// "+" and "%20" are the same.
func writeQuery(w *writer, raw string) {
	if raw == "" {
		w.field("query")
		return
	}
	type pair struct{ name, text string }
	pairs := make([]pair, 0, strings.Count(raw, "&")+1)
	for text := range strings.SplitSeq(raw, "&") {
		name, _, _ := strings.Cut(text, "=")
		pairs = append(pairs, pair{strings.ToLower(decodeName(name)), text})
	}
	sort.SliceStable(pairs, func(i, j int) bool { return pairs[i].name < pairs[j].name })
	texts := make([]string, len(pairs))
	for i, p := range pairs {
		texts[i] = p.text
	}
	w.strings("query", texts)
}
